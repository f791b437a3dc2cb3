// Holds the state, and keeps open the requests that the current route needs.

import * as api from './api.js';
import { withFindings } from './model.js';
import { currentRoute } from './route.js';

/** Older events and log lines are dropped, so that a page that stays open does not grow. */
const MAX_EVENTS = 500;
const MAX_LOG_LINES = 2000;
/** The shortest time between two requests for the usage. Each makes a manager call up to 64 hosts. */
const USAGE_EVERY_MS = 7000;
/** The same for the pools and for a network's addresses, which may be a megabyte. */
const ADDRESSES_EVERY_MS = 3000;

/** @type {State} */
const state = {
  route: currentRoute(),
  overview: undefined,
  trouble: '',
  events: [],
  trace: undefined,
  tasks: {},
  usage: {},
  details: {},
  pools: {},
  addresses: {},
  check: undefined,
  log: { lines: [], trouble: '', hasEnded: false },
  mayWrite: false,
  change: undefined,
};

let changed = () => {};
let closeLog = () => {};
/** When each part of the page's object was last asked for. It is infinite while a request is under way. */
const asked = { tasks: 0, usage: 0, details: 0, pools: 0, addresses: 0 };
let lastKey = 0;

/**
 * Connects, and calls `onChange` after each change.
 * @param {(state: State) => void} onChange
 */
export function start(onChange) {
  changed = () => onChange(state);
  api.followCluster({
    open: () => update({ events: [] }),
    settings: (mayWrite) => update({ mayWrite }),
    overview: (overview) => {
      update({ overview: withFindings(overview), trouble: '' });
      refresh();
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

/** Checks the hosts of the route's network. Each of them dumps kernel state, so only the user starts this. */
export async function checkHosts() {
  const pending = { host: state.route.search.trim() };
  update({ check: pending });
  const check = await api.checkHosts(state.route.name, pending.host);
  if (state.check === pending) update({ check: { ...pending, ...check, timeMs: Date.now() } });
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
    update({ tasks: {}, usage: {}, details: {}, pools: {}, addresses: {}, check: undefined, change: undefined });
    Object.assign(asked, { tasks: 0, usage: 0, details: 0, pools: 0, addresses: 0 });
    refresh();
  }
}

/** Asks for what the page shows besides the overview. */
function refresh() {
  const { page, name } = state.route;
  if (page === 'networks' || page === 'network') load('pools', ADDRESSES_EVERY_MS, api.listPools);
  if (page === 'network') load('addresses', ADDRESSES_EVERY_MS, () => api.listAddresses(name));
  if (page !== 'service' && page !== 'host') return;
  const query = { [page === 'service' ? 'service' : 'node']: name };
  load('tasks', 0, () => api.listTasks(query));
  load('usage', USAGE_EVERY_MS, () => api.getUsage(query));
  if (page !== 'service') return;
  const stack = state.overview?.Services.find(({ Name }) => Name === name)?.Stack ?? '';
  load('details', 0, () => api.getService({ ...query, stack }));
}

/**
 * After a failure, the last value stays beside the error.
 * @template {keyof typeof asked} Part
 * @param {Part} part
 * @param {number} everyMs
 * @param {() => Promise<State[Part]>} request
 */
async function load(part, everyMs, request) {
  if (Date.now() - asked[part] < everyMs) return;
  asked[part] = Infinity;
  const before = state[part];
  const answer = await request();
  // The user has gone to another page.
  if (state[part] !== before) return;
  asked[part] = Date.now();
  update({ [part]: { value: before.value, ...answer } });
}

/**
 * Shows what a change would do.
 * @param {string} title
 * @param {Change['query']} query
 */
export async function propose(title, query) {
  const change = { title, query, plan: {} };
  update({ change });
  const plan = await api.plan(query);
  if (state.change === change) update({ change: { ...change, plan } });
}

/** Makes the change whose plan is shown. */
export async function confirm() {
  const shown = state.change;
  if (!shown?.plan.value || shown.result) return;
  const change = { ...shown, result: {} };
  update({ change });
  const result = await api.change({ ...shown.query, version: shown.plan.value.Version });
  if (state.change === change) update({ change: { ...change, result } });
}

export function dismiss() {
  update({ change: undefined });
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
      // The earlier lines come task by task.
      let at = log.lines.length;
      while (at > 0 && log.lines[at - 1].TimeMs > line.TimeMs) at -= 1;
      log.lines.splice(at, 0, keyed(line));
      if (log.lines.length > MAX_LOG_LINES) log.lines.shift();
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
