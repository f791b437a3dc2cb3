// The list of hosts, and the page of one host.

import { changePanel, hostButtons } from './changes.js';
import { h } from './dom.js';
import { findingsCard } from './findings.js';
import { count, facts, number } from './format.js';
import { hasEnded, hostStatus, pathStatus, probeStatus, selectHosts, worstFirst } from './model.js';
import { badge, card, filterBox, heading, link, MAX_ROWS, table, terms } from './parts.js';
import { tasksCard } from './tasks.js';
import { meter, usageCard } from './usage.js';

/**
 * @param {State} state
 * @param {Overview} overview
 */
export function hostsPage({ route }, { Hosts }) {
  const found = selectHosts(Hosts, route.filter);
  const managers = Hosts.filter((host) => host.Role !== 'worker').length;
  const summary = facts(count(managers, 'manager'), count(Hosts.length - managers, 'worker'));
  const rows = table(found.length > MAX_ROWS ? worstFirst(found, hostStatus) : found, (host) => host.Id, {
    Host: (host) => link({ page: 'host', name: host.Id }, h('b', {}, host.Name)),
    State: (host) => badge(hostStatus(host)),
    Role: (host) => host.Role,
    Availability: (host) => host.Availability,
    Address: (host) => h('code', {}, host.Address),
    Tasks: (host) => number(host.Tasks),
    CPU: ({ Load }) => load('CPU', Load?.CpuPercent),
    Memory: ({ Load }) => load('Memory', Load?.MemoryPercent),
    Disk: ({ Load }) => load('Disk', Load?.DiskPercent),
    Paths: (host) => badge(probeStatus(host)),
  });
  return [heading('Hosts', summary, filterBox(route, 'Filter hosts')), card('', rows)];
}

/**
 * @param {State} state
 * @param {Overview} overview
 */
export function hostPage(state, overview) {
  const host = overview.Hosts.find(({ Id }) => Id === state.route.name);
  if (!host) return [heading(state.route.name, 'The cluster has no such host.')];
  const details = terms({
    State: badge(hostStatus(host)),
    Role: host.Role,
    Availability: host.Availability,
    Address: h('code', {}, host.Address),
    Paths: badge(probeStatus(host)),
  });
  const paths = overview.Paths.filter((path) => path.From === host.Name || path.To === host.Name);
  const probes = table(worstFirst(paths, pathStatus), (path) => `${path.Network} ${path.From} ${path.To}`, {
    Path: (path) => h('b', {}, `${path.From} → ${path.To}`),
    Network: (path) => path.Network,
    Result: (path) => badge(pathStatus(path)),
    Loss: (path) => `${path.LossPermille / 10} %`,
    Delay: (path) => path.DelayMicros > 0 && `${(path.DelayMicros / 1000).toFixed(1)} ms`,
  });
  return [
    heading(
      host.Name,
      contents(state.tasks.value, host),
      hostButtons(state, host),
      filterBox(state.route, 'Filter tasks'),
    ),
    changePanel(state),
    findingsCard(overview, (finding) => finding.Host === host.Name),
    h('div.card.details', {}, details),
    usageCard(state.usage, ['cpu', 'memory', 'disk']),
    tasksCard(state, overview),
    paths.length > 0 && card('Probes', probes),
  ];
}

/**
 * @param {Task[] | undefined} all What the user may see on the host.
 * @param {Host} host
 */
function contents(all, host) {
  if (!all) return 'A host';
  const live = all.filter((task) => !hasEnded(task));
  const tasks = live.filter(({ Service }) => Service).length;
  return facts(
    `A host with ${count(tasks, 'task')}`,
    live.length > tasks && count(live.length - tasks, 'standalone container'),
    host.Tasks > tasks && `${number(host.Tasks - tasks)} more that you may not see`,
  );
}

/**
 * @param {string} title
 * @param {number | undefined} percent
 */
function load(title, percent) {
  return percent !== undefined && h('span.figure', {}, meter(title, percent), `${percent} %`);
}
