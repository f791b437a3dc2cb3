// What hosts, services, tasks and routes use: the figures of now, and plots of the last hour.

import { h } from './dom.js';
import { bytes, duration, number } from './format.js';
import { card, note } from './parts.js';

const HOUR_MS = 3600000;
/** A plot of a young series covers at least this long. */
const SHORTEST_MS = 300000;
/** The size of a plot in its own units. It is stretched to its place. */
const UNIT = 100;

/** `floor` is the least value at the top of a plot, so that noise does not look like load. */
const METRICS = {
  cpu: { title: 'CPU', floor: 0.05, text: (/** @type {number} */ cores) => `${cores.toFixed(2)} cores` },
  memory: { title: 'Memory', floor: 2 ** 20, text: bytes },
  disk: { title: 'Disk', floor: 2 ** 20, text: bytes },
  io: { title: 'Disk I/O', floor: 2 ** 16, text: (/** @type {number} */ value) => `${bytes(value)}/s` },
  requests: { title: 'Requests', floor: 1, text: number },
  errors: { title: 'Errors', floor: 1, text: number },
};

/** @typedef {keyof typeof METRICS} Metric */

/** @type {WeakMap<Usage, Map<string, Series>>} */
const indexes = new WeakMap();

/**
 * @param {Usage | undefined} usage
 * @param {string} name
 * @param {Metric} metric
 */
function find(usage, name, metric) {
  if (!usage) return undefined;
  if (!indexes.has(usage)) indexes.set(usage, new Map(usage.Series.map((it) => [`${it.Metric} ${it.Name}`, it])));
  return indexes.get(usage)?.get(`${metric} ${name}`);
}

/**
 * All plots of one answer cover the same time.
 * @param {Usage} usage
 */
function spanMs({ Series, StepMs }) {
  return Math.min(HOUR_MS, Math.max(SHORTEST_MS, (Series[0]?.Values.length ?? 0) * StepMs));
}

/**
 * @param {Usage} usage
 * @param {Series} series
 * @param {Metric} metric
 */
function plot(usage, { Values, Limit }, metric) {
  const steps = spanMs(usage) / usage.StepMs;
  const values = Values.slice(-steps);
  const top = Math.max(Limit, METRICS[metric].floor, ...values.map((value) => value * (Limit ? 1 : 1.15)));
  const x = (/** @type {number} */ index) => (UNIT * (steps - values.length + index)) / steps;
  const y = (/** @type {number} */ value) => (UNIT * (1 - value / top)).toFixed(1);
  const points = values.map((value, index) => `${x(index + 1).toFixed(1)} ${y(value)}`);
  const line = `M${x(0)} ${y(values[0])}L${points.join('L')}`;
  const title = `The last ${duration(spanMs(usage))}: at most ${METRICS[metric].text(Math.max(...values))}`;
  return h(
    'svg.plot',
    {
      class: values.some(Boolean) ? metric : '',
      viewBox: `0 0 ${UNIT} ${UNIT}`,
      preserveAspectRatio: 'none',
      role: 'img',
    },
    h('title', {}, title),
    h('path.area', { d: `${line}V${UNIT}H${x(0)}z` }),
    h('path.curve', { d: line }),
  );
}

/**
 * The figures of a whole host or service.
 * @param {Answer<Usage>} answer
 * @param {Metric[]} metrics
 */
export function usageCard({ value: usage, error }, metrics) {
  const tiles = metrics.flatMap((metric) => {
    const series = find(usage, '', metric);
    if (!usage || !series) return [];
    const { title, text } = METRICS[metric];
    const limit = series.Limit > 0 && h('span.muted', {}, ` of ${text(series.Limit)}`);
    const now = h('b', {}, text(series.Values[series.Values.length - 1]));
    return h('div', { key: metric }, h('dt', {}, title), h('dd', {}, now, limit, plot(usage, series, metric)));
  });
  if (!usage || tiles.length === 0) {
    return card('', note(error ?? (usage?.MissingHosts ? 'No figures: the host does not answer.' : 'No figures yet.')));
  }
  const missing = usage.MissingHosts > 0 ? `, without ${number(usage.MissingHosts)} of its hosts` : '';
  const span = h('p.span', {}, `The last ${duration(spanMs(usage))}${missing}`);
  return h('section.card.usage', { key: 'usage' }, h('dl', {}, tiles), span);
}

/**
 * One figure of a task or a route, for a table. Requests and errors are summed over the plot.
 * @param {Usage | undefined} usage
 * @param {string} name
 * @param {Metric} metric
 */
export function figure(usage, name, metric) {
  const series = find(usage, name, metric);
  if (!usage || !series) return undefined;
  const { Values } = series;
  const isCount = metric === 'requests' || metric === 'errors';
  const value = isCount ? Values.reduce((sum, one) => sum + one, 0) : Values[Values.length - 1];
  return h('span.figure', {}, Values.length > 1 && plot(usage, series, metric), METRICS[metric].text(value));
}

/**
 * How full a host is.
 * @param {string} title
 * @param {number} percent
 */
export function meter(title, percent) {
  const text = `${title} ${percent} %`;
  return h('span.meter', { title: text, role: 'img', 'aria-label': text }, h('i', { style: `width: ${percent}%` }));
}
