// The list of hosts, and the page of one host.

import { h } from './dom.js';
import { findingsCard } from './findings.js';
import { count, facts, number } from './format.js';
import { hostStatus, probeStatus, selectHosts, worstFirst } from './model.js';
import { badge, card, filterBox, heading, link, MAX_ROWS, table, terms } from './parts.js';
import { tasksCard } from './tasks.js';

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
  });
  return [
    heading(host.Name, `A host with ${count(host.Tasks, 'task')}`, filterBox(state.route, 'Filter tasks')),
    h('div.card.details', {}, details),
    findingsCard(overview, (finding) => finding.Host === host.Name),
    tasksCard(state, overview),
    paths.length > 0 && card('Probes', probes),
  ];
}

/**
 * @param {Path} path
 * @returns {Status}
 */
function pathStatus({ Code }) {
  return Code ? { tone: 'bad', text: Code } : { tone: 'good', text: 'passed' };
}
