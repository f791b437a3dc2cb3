// What has happened in the cluster, newest first, as sentences.

import { h } from './dom.js';
import { clock, count, shortDigest } from './format.js';
import { matches } from './model.js';
import { card, filterBox, heading, note, table } from './parts.js';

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
  connect: 'has one container more',
  disconnect: 'has one container fewer',
};

/** @type {Record<string, string | undefined>} */
const NOUNS = { node: 'host', updatestate: 'update', desiredrole: 'role', desired: 'desired state' };

/** @type {Record<string, string | undefined>} */
const ENDS = { shutdown: 'was shut down', failed: 'has failed', complete: 'has completed', rejected: 'was rejected' };

/** States that a task passes on its way to running. */
const PASSING = /^(new|pending|assigned|accepted|preparing|ready|starting)$/;

/** @param {State} state */
export function eventsPage({ route, events, omittedEvents }) {
  const found = events
    .filter((event) => route.filter || !isRoutine(event))
    .filter((event) => matches(route.filter, event.Kind, event.Name, event.Action, predicate(event), ...pairs(event)))
    .reverse();
  const rows = table(found, (event) => event.key, {
    Time: (event) => h('time', { title: new Date(event.TimeMs).toLocaleString() }, clock(event.TimeMs)),
    Event: sentence,
    User: (event) => event.Attributes['shoal.user'],
  });
  const omitted =
    omittedEvents > 0 && note(`${count(omittedEvents, 'event')} are not listed. See shoal events --since.`);
  const about = route.filter ? 'Newest first' : 'Newest first. A filter also finds the single steps of tasks.';
  return [heading('Events', about, filterBox(route, 'Filter events')), card('', rows, omitted)];
}

/**
 * Whether it is a step in the life of a task that tells nothing beyond "running" and how the task has ended.
 * @param {ClusterEvent} event
 */
function isRoutine({ Kind, Action, Attributes }) {
  if (Kind === 'task') return PASSING.test(Attributes['state.new'] ?? 'new');
  return Kind === 'container' && 'com.docker.swarm.task.id' in Attributes && !/^(exec|health|oom)/.test(Action);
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
  const code = Attributes.exitCode ? ` with code ${Attributes.exitCode}` : '';
  if (changed.filter((name) => name !== 'desired').join() === 'state')
    return ` ${ENDS[Attributes['state.new']] ?? `is now ${Attributes['state.new']}`}${code}.`;
  const change = (/** @type {string} */ name) => {
    const [before, after] = ['old', 'new'].map((side) => shortDigest(Attributes[`${name}.${side}`] ?? ''));
    return `its ${NOUNS[name] ?? name} went ${before && `from ${before} `}to ${after || 'none'}`;
  };
  if (changed.length > 0) return `: ${changed.map(change).join(', and ')}.`;
  const [action, state] = Action.split(': ');
  return state ? ` is now ${state}.` : ` ${VERBS[action] ?? action}${action === 'die' ? code : ''}.`;
}

/** @param {ClusterEvent} event */
function pairs({ Attributes }) {
  return Object.entries(Attributes).map(([name, value]) => `${name}=${value}`);
}
