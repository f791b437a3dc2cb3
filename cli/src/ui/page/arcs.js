// The arcs above the hosts: one for each pair of hosts between which a probe ran.

import { h } from './dom.js';
import { groupBy, pathStatus, worstFirst } from './model.js';

/** The height of the drawing, and the width of one host, in its own units. It is stretched over the columns. */
const UNIT = 100;

/**
 * @param {Host[]} hosts In the order of their columns.
 * @param {Path[]} paths
 * @param {Trace | undefined} trace
 */
export function arcs(hosts, paths, trace) {
  const columns = new Map(hosts.map((host, column) => [host.Name, column]));
  const shown = paths.filter((path) => columns.has(path.From) && columns.has(path.To));
  const curve = (/** @type {string[]} */ ...names) =>
    outline(
      names.map((name) => columns.get(name) ?? 0),
      hosts.length,
    );

  const pairs = [...groupBy(shown, (path) => [path.From, path.To].sort().join(' '))].map(([key, probes]) => {
    const { tone } = pathStatus(worstFirst(probes, pathStatus)[0]);
    const lines = probes.map((probe) => `${probe.From} → ${probe.To} on ${probe.Network}: ${probe.Code || 'passed'}`);
    const d = curve(probes[0].From, probes[0].To);
    return { tone, view: h('path.edge', { key, class: tone, d }, h('title', {}, lines.join('\n'))) };
  });
  const visited = [...new Set(trace?.Hops.map((hop) => hop.Host))].filter((name) => columns.has(name));

  return h(
    'svg.arcs',
    { viewBox: `0 0 ${hosts.length * UNIT} ${UNIT}`, preserveAspectRatio: 'none', 'aria-hidden': true },
    visited.slice(1).map((name, index) => h('path.traced', { d: curve(visited[index], name) })),
    // Failures are drawn last, so that nothing covers them.
    ['good', 'warn', 'bad'].flatMap((tone) => pairs.filter((pair) => pair.tone === tone).map((pair) => pair.view)),
  );
}

/**
 * Half an ellipse between two columns. A wider one is higher, so that arcs nest.
 * @param {number[]} ends
 * @param {number} columns
 */
function outline(ends, columns) {
  const [left, right] = [Math.min(...ends), Math.max(...ends)];
  const span = right - left;
  const height = 0.95 * UNIT * (span / (columns - 1)) ** 0.7;
  return `M${(left + 0.5) * UNIT} ${UNIT}a${(span * UNIT) / 2} ${height} 0 0 1 ${span * UNIT} 0`;
}
