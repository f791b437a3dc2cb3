// What has happened in the cluster, newest first.

import { h } from './dom.js';
import { clock } from './format.js';
import { matches } from './model.js';
import { card, filterBox, heading, table } from './parts.js';

/** Attributes that say what other columns say. */
const REPEATED = /^(name=|shoal\.user=|com\.docker\.swarm\.)/;

/** @param {State} state */
export function eventsPage({ route, events }) {
  const found = events
    .filter((event) => matches(route.filter, event.Kind, event.Name, event.Action, ...pairs(event)))
    .reverse();
  const rows = table(found, (event) => event.key, {
    Time: (event) => h('time', { title: new Date(event.TimeMs).toLocaleString() }, clock(event.TimeMs)),
    Object: (event) => [h('span.muted', {}, event.Kind), ' ', h('b', {}, event.Name)],
    Action: (event) => event.Action,
    User: (event) => event.Attributes['shoal.user'],
    Attributes: (event) =>
      pairs(event)
        .filter((pair) => !REPEATED.test(pair))
        .map((pair) => h('code.pair', {}, pair)),
  });
  return [heading('Events', 'Newest first', filterBox(route, 'Filter events')), card('', rows)];
}

/** @param {ClusterEvent} event */
function pairs({ Attributes }) {
  return Object.entries(Attributes).map(([name, value]) => `${name}=${value}`);
}
