// What has happened in the cluster, newest first, as sentences.

import { h } from './dom.js';
import { clock, shortDigest } from './format.js';
import { matches } from './model.js';
import { card, filterBox, heading, table } from './parts.js';

/** Attributes that the sentence or another column has. */
const REPEATED = /^(name=|shoal\.user=|com\.docker\.swarm\.)/;

/** @type {Record<string, string | undefined>} */
const VERBS = {
  create: 'was created',
  update: 'was changed',
  remove: 'was removed',
  destroy: 'was removed',
  start: 'has started',
  die: 'has ended',
  kill: 'was sent a signal',
  stop: 'was stopped',
  restart: 'was restarted',
  rename: 'was renamed',
  connect: 'has a new container',
  disconnect: 'has lost a container',
};

/** @type {Record<string, string | undefined>} */
const NOUNS = { node: 'host', updatestate: 'update', desiredrole: 'role' };

/** @param {State} state */
export function eventsPage({ route, events }) {
  const found = events
    .filter((event) => matches(route.filter, event.Kind, event.Name, event.Action, predicate(event), ...pairs(event)))
    .reverse();
  const rows = table(found, (event) => event.key, {
    Time: (event) => h('time', { title: new Date(event.TimeMs).toLocaleString() }, clock(event.TimeMs)),
    Event: sentence,
    User: (event) => event.Attributes['shoal.user'],
  });
  return [heading('Events', 'Newest first', filterBox(route, 'Filter events')), card('', rows)];
}

/**
 * It unfolds to all attributes.
 * @param {ClusterEvent} event
 */
function sentence(event) {
  const noun = NOUNS[event.Kind] ?? event.Kind;
  const words = [`${noun[0].toUpperCase()}${noun.slice(1)} `, h('b', {}, event.Name), predicate(event)];
  const all = pairs(event).filter((pair) => !REPEATED.test(pair));
  const details = all.map((pair) => h('code.pair', {}, pair));
  return all.length > 0 ? h('details', {}, h('summary', {}, words), details) : h('span', {}, words);
}

/** @param {ClusterEvent} event */
function predicate({ Action, Attributes }) {
  const changed = Object.keys(Attributes).flatMap((name) => name.match(/^(.*)\.new$/)?.[1] ?? []);
  if (changed.join() === 'state') return ` is now ${Attributes['state.new']}.`;
  const change = (/** @type {string} */ name) => {
    const [before, after] = ['old', 'new'].map((side) => shortDigest(Attributes[`${name}.${side}`] ?? ''));
    return `its ${NOUNS[name] ?? name} went ${before && `from ${before} `}to ${after || 'none'}`;
  };
  if (changed.length > 0) return `: ${changed.map(change).join(', and ')}.`;
  const [action, state] = Action.split(': ');
  const code = Attributes.exitCode ? ` with code ${Attributes.exitCode}` : '';
  return state ? ` is now ${state}.` : ` ${VERBS[action] ?? action}${code}.`;
}

/** @param {ClusterEvent} event */
function pairs({ Attributes }) {
  return Object.entries(Attributes).map(([name, value]) => `${name}=${value}`);
}
