// Holds the state, and keeps open the requests that the current route needs.

import * as api from './api.js';
import { withFindings } from './model.js';
import { currentRoute } from './route.js';

/** Older events and log lines are dropped, so that a page that stays open does not grow. */
const MAX_EVENTS = 500;
const MAX_LOG_LINES = 2000;

/** @type {State} */
const state = {
  route: currentRoute(),
  overview: undefined,
  trouble: '',
  events: [],
  trace: undefined,
  tasks: {},
  log: { lines: [], trouble: '', hasEnded: false },
};

let changed = () => {};
let closeLog = () => {};
let isListingTasks = false;
let lastKey = 0;

/**
 * Connects, and calls `onChange` after each change.
 * @param {(state: State) => void} onChange
 */
export function start(onChange) {
  changed = () => onChange(state);
  api.followCluster({
    open: () => update({ events: [] }),
    overview: (overview) => {
      update({ overview: withFindings(overview), trouble: '' });
      refreshTasks();
    },
    events: (events) => update({ events: [...state.events, ...events.map(keyed)].slice(-MAX_EVENTS) }),
    trouble: (trouble) => update({ trouble }),
  });
  addEventListener('hashchange', () => enter(currentRoute(), state.route));
  enter(state.route, undefined);
}

/** Traces between the ends in the route, if it has both. */
export async function runTrace() {
  const { from, to } = state.route;
  const pending = from && to ? {} : undefined;
  update({ trace: pending });
  if (!pending) return;
  const trace = await api.trace(from, to);
  if (state.trace === pending) update({ trace });
}

/** @param {Partial<State>} changes */
function update(changes) {
  Object.assign(state, changes);
  changed();
}

/**
 * @template T
 * @param {T} item
 * @returns {Keyed<T>}
 */
function keyed(item) {
  lastKey += 1;
  return { ...item, key: String(lastKey) };
}

/**
 * @param {Route} route
 * @param {Route | undefined} previous
 */
function enter(route, previous) {
  const differs = (/** @type {(keyof Route)[]} */ ...fields) => fields.some((f) => route[f] !== previous?.[f]);
  update({ route });
  if (differs('from', 'to')) runTrace();
  if (differs('page', 'name', 'task')) openLog();
  if (differs('page', 'name')) {
    update({ tasks: {} });
    refreshTasks();
  }
}

async function refreshTasks() {
  const { page, name } = state.route;
  if (isListingTasks || (page !== 'service' && page !== 'host')) return;
  isListingTasks = true;
  const tasks = await api.listTasks(page === 'service' ? { service: name } : { node: name });
  isListingTasks = false;
  if (page !== state.route.page || name !== state.route.name) refreshTasks();
  else update({ tasks: { value: state.tasks.value, ...tasks } });
}

/** Follows the logs that the route names, if any, from their last lines on. */
export function openLog() {
  closeLog();
  const query = logQuery(state.route);
  if (!query) return;
  /** @type {Log} */
  const log = { lines: [], trouble: '', hasEnded: false };
  const change = (/** @type {Partial<Log>} */ changes) => update({ log: Object.assign(log, changes) });
  change({});
  closeLog = api.followLogs(query, {
    open: () => change({ lines: [], trouble: '' }),
    line: (line) => {
      if (log.lines.push(keyed(line)) > MAX_LOG_LINES) log.lines.shift();
      changed();
    },
    trouble: (trouble) => change({ trouble }),
    end: () => change({ hasEnded: true }),
  });
}

/**
 * @param {Route} route
 * @returns {Record<string, string> | undefined}
 */
function logQuery({ page, name, task }) {
  if (page === 'service') return { service: task || name };
  if (page === 'container') return { container: task, node: name };
  return undefined;
}
