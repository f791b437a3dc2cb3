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

/** Data is out of date if it is this much older than the next should be. */
const GRACE_MS = 4000;
const OVERVIEW_EVERY_MS = 2000;
const TICK_MS = 1000;

/** @type {State} */
const state = {
  route: currentRoute(),
  overview: undefined,
  trouble: '',
  isLate: false,
  nowMs: Date.now(),
  events: [],
  omittedEvents: 0,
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
/** When each part of the page's object was last asked for. It is infinite while a request is under way. */
const asked = { tasks: 0, usage: 0, details: 0, pools: 0, addresses: 0 };
/** When each part of the page is out of date, by the browser's clock. @type {Map<string, number>} */
const expiries = new Map();
let lastKey = 0;

/**
 * Connects, and calls `onChange` after each change.
 * @param {(state: State) => void} onChange
 */
export function start(onChange) {
  changed = () => onChange(state);
  api.followCluster({
    open: () => update({ events: [], omittedEvents: 0, log: { ...state.log, lines: [] } }),
    settings: ({ MayWrite }) => update({ mayWrite: MayWrite }),
    overview: (overview) => {
      expiries.set('overview', Date.now() + OVERVIEW_EVERY_MS + GRACE_MS);
      update({ overview: withFindings(overview), trouble: '' });
      refresh();
    },
    events: ({ Events, Omitted }) => {
      const all = [...state.events, ...Events.map(keyed)];
      const omittedEvents = state.omittedEvents + Omitted + Math.max(0, all.length - MAX_EVENTS);
      update({ events: all.slice(-MAX_EVENTS), omittedEvents });
    },
    log: addToLog,
    trouble: (trouble) => update({ trouble }),
  });
  setInterval(() => update({}), TICK_MS);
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
  if (state.trace === pending) update({ trace: { ...trace, timeMs: Date.now() } });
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
  const nowMs = Date.now();
  Object.assign(state, changes, { nowMs, isLate: expiries.values().some((at) => at < nowMs) });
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
  if (differs('page', 'name', 'task')) {
    update({ log: { lines: [], trouble: '', hasEnded: false } });
    api.followLogs(logQuery(route));
  }
  if (differs('page', 'name')) {
    for (const part of Object.keys(asked)) expiries.delete(part);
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
 * After a failure, the last value stays beside the error, and gets out of date.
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
  // The next request waits for an overview.
  if (answer.value) expiries.set(part, Date.now() + everyMs + 2 * OVERVIEW_EVERY_MS + GRACE_MS);
  if (answer.isGone) expiries.delete(part);
  update({ [part]: { value: answer.isGone ? undefined : before.value, ...answer } });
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

/** @param {LogNews} news */
function addToLog({ StartsOver, Line, HasEnded, Trouble }) {
  const { log } = state;
  if (StartsOver) log.lines = [];
  if (Trouble !== undefined) Object.assign(log, { hasEnded: HasEnded, trouble: Trouble });
  if (Line) {
    // The earlier lines come task by task.
    const after = log.lines.findLastIndex(({ TimeMs }) => TimeMs <= Line.TimeMs);
    log.lines.splice(after + 1, 0, keyed(Line));
    if (log.lines.length > MAX_LOG_LINES) log.lines.shift();
  }
  changed();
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
