// The first page: the cluster, its networks, and the trace between two ends.

import { h } from './dom.js';
import { verdict } from './findings.js';
import { count, facts, number } from './format.js';
import { grid } from './grid.js';
import { isPhone, matrix } from './matrix.js';
import { matches, pathStatus, probeStatus, selectMap, worstFirst } from './model.js';
import { badge, card, filterBox, heading, hostLink, link, note, omitted, table } from './parts.js';
import { tracePanel } from './trace.js';

/** Beyond these, a column for each host and a row for each service are no longer legible. */
const MAX_MATRIX_HOSTS = 48;
const MAX_PHONE_HOSTS = 9;
const MAX_MATRIX_SERVICES = 120;

/** The map lists only this many networks and failed probes. */
const MAX_LISTED = 12;

/** @type {Record<string, string>} */
const TRANSPORTS = { encrypted: 'paths encrypted', plain: 'paths in clear', waiting: 'paths not yet encrypted' };

/**
 * @param {State} state
 * @param {Overview} overview
 */
export function mapPage(state, overview) {
  const { route } = state;
  const summary = facts(
    count(overview.Hosts.length, 'host'),
    count(overview.Services.length, 'service'),
    count(overview.AllTasks, 'task'),
    count(overview.Networks.length, 'network'),
    TRANSPORTS[overview.Transport],
  );
  const top = heading('Cluster', summary, filterBox(route, 'Filter hosts, services, networks'));
  return [
    h('div.picture', {}, top, verdict(overview, !state.trouble && !state.isLate), picture(state, overview)),
    tracePanel(state),
    h('div.lists', {}, failedProbes(route, overview), networks(route, overview), floating(route, overview)),
  ];
}

/**
 * @param {State} state
 * @param {Overview} overview
 */
function picture(state, overview) {
  const selection = selectMap(overview, state.route.filter);
  const { hosts, services } = selection;
  if (hosts.length + services.length === 0) return card('', note('No host or service matches the filter.'));
  const hasTasks = overview.Tasks.length > 0 || overview.AllTasks === 0;
  const fits =
    hosts.length <= (isPhone() ? MAX_PHONE_HOSTS : MAX_MATRIX_HOSTS) && services.length <= MAX_MATRIX_SERVICES;
  return hasTasks && fits ? matrix(state, overview, selection) : grid(state.route, selection);
}

/**
 * @param {Route} route
 * @param {Overview} overview
 */
function failedProbes({ filter }, { Paths }) {
  const failed = Paths.filter((path) => path.Code && matches(filter, path.From, path.To, path.Network, path.Code));
  if (failed.length === 0) return undefined;
  const rows = table(failed.slice(0, MAX_LISTED), (path) => `${path.Network} ${path.From} ${path.To}`, {
    Path: (path) => h('b', {}, `${path.From} → ${path.To}`),
    Network: (path) => path.Network,
    Code: (path) => link({ page: 'findings', filter: path.Code }, badge(pathStatus(path))),
  });
  return card('Failed probes', rows, omitted(failed.length, MAX_LISTED));
}

/**
 * @param {Route} route
 * @param {Overview} overview
 */
function networks(route, { Networks }) {
  const found = Networks.filter((network) => matches(route.filter, network.Name, ...network.Subnets));
  if (found.length === 0) return undefined;
  const rows = table(worstFirst(found, probeStatus).slice(0, MAX_LISTED), (network) => network.Name, {
    Name: (network) => link({ ...route, filter: network.Name }, h('b', {}, network.Name)),
    Driver: (network) => facts(network.Driver, network.Encrypted && 'encrypted', network.Internal && 'internal'),
    Policy: ({ Name, Policy }) => Policy && link({ page: 'policy', filter: Name }, Policy),
    Subnets: (network) => h('code', {}, network.Subnets.join(' ')),
    Addresses: (network) => link({ page: 'network', name: network.Name }, addresses(network)),
    Paths: (network) => badge(probeStatus(network)),
  });
  return card('Networks', rows, omitted(found.length, MAX_LISTED));
}

/**
 * @param {Route} route
 * @param {Overview} overview
 */
function floating({ filter }, overview) {
  const found = overview.Addresses.filter(({ Address, Service, Holder }) => matches(filter, Address, Service, Holder));
  if (found.length === 0) return undefined;
  const rows = table(found.slice(0, MAX_LISTED), ({ Address }) => Address, {
    Address: ({ Address }) => h('code', {}, Address),
    Host: ({ Holder }) => (Holder ? hostLink(overview, Holder) : badge({ tone: 'bad', text: 'none' })),
    Standby: ({ Standby }) => hostLink(overview, Standby),
    Service: ({ Service }) => Service && link({ page: 'service', name: Service }, Service),
  });
  return card('Floating addresses', rows, omitted(found.length, MAX_LISTED));
}

/** @param {Network} network */
function addresses({ UsedAddresses, FreeAddresses }) {
  // The size of an IPv6 subnet would fill the row.
  return `${number(UsedAddresses)} ${FreeAddresses < 2 ** 32 ? `of ${number(UsedAddresses + FreeAddresses)}` : 'used'}`;
}
