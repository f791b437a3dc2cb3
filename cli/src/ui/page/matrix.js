// The map of a cluster that fits on a screen. Hosts are columns, services are rows, and a task sits where they cross.
// Networks are rails beside the rows, with a stop at each of their services.

import { arcs } from './arcs.js';
import { h } from './dom.js';
import { colour, compareNames, facts } from './format.js';
import { groupBy, hostStatus, serviceStatus, taskStatus, worstFirst } from './model.js';
import { badge, endButton, link, mark, note } from './parts.js';
import { href } from './route.js';
import { meter } from './usage.js';

/** With more hosts, their names are set upright and tasks lose their numbers. */
const MAX_WIDE_HOSTS = 8;
const MAX_WIDE_HOSTS_ON_PHONE = 1;
/** The networks with the most services get a rail. */
const MAX_RAILS = 8;
const MAX_RAILS_ON_PHONE = 3;
/** Further tasks of a service on one host are only counted. */
const MAX_CELL_TASKS = 6;

/**
 * A service, the standalone containers, or the title above a stack.
 * @typedef {{key: string, label: Child[], networks: string[], tasks?: Task[], owner?: Partial<Route>}} Row
 * @typedef {{network: string, first: number, last: number}} Rail
 */

/**
 * @param {State} state
 * @param {Overview} overview
 * @param {{hosts: Host[], services: Service[], tasks: Task[]}} selection
 */
export function matrix({ route, trace }, overview, { hosts, services, tasks }) {
  const rows = rowsOf(route, services, tasks);
  const rails = railsOf(rows);
  const columns = hosts.map((host) => host.Name);
  const hasUnplaced = tasks.some((task) => !task.Host);
  if (hasUnplaced) columns.push('');

  const railNames = rails.map((rail) => h('span', { style: colour(rail.network) }, rail.network));
  const head = [
    h(
      'tr',
      {},
      h('td.corner', { rowspan: 2 }, h('div.rail-names', {}, railNames)),
      hosts.length > 0 && h('td', { colspan: hosts.length }, arcs(hosts, overview.Paths, trace?.value)),
      hasUnplaced && h('td'),
    ),
    h(
      'tr',
      {},
      hosts.map((host) => hostHead(route, host)),
      hasUnplaced && h('th.unplaced', { scope: 'col' }, h('span', {}, 'no host')),
    ),
  ];
  const body = rows.map((row, index) =>
    h(
      'tr',
      { key: row.key, class: row.tasks ? 'service' : 'stack' },
      h('th', { scope: 'row' }, h('div.label', {}, stops(rails, row, index), row.label)),
      cells(route, row, columns),
    ),
  );
  const style = `--columns: ${columns.length}; --rails: ${rails.length}`;
  const isDense = hosts.length > (isPhone() ? MAX_WIDE_HOSTS_ON_PHONE : MAX_WIDE_HOSTS);
  const props = { key: 'matrix', class: isDense && 'dense', style };
  return h(
    'section.card',
    {},
    h('div.scroller', {}, h('table.matrix', props, h('thead', {}, head), h('tbody', {}, body))),
    rows.length === 0 && note('No service runs here yet. Deploy one with ', h('code', {}, 'shoal stack deploy'), '.'),
    legend(),
  );
}

/**
 * @param {Route} route
 * @param {Service[]} services
 * @param {Task[]} tasks
 */
function rowsOf(route, services, tasks) {
  const tasksOf = groupBy(tasks, (task) => task.Service);
  /** @type {Row[]} */
  const rows = [];
  for (const [stack, members] of groupBy(services, (service) => service.Stack)) {
    rows.push({ key: `stack ${stack}`, label: [stack || 'no stack'], networks: [] });
    for (const service of members) {
      const { Name, Networks } = service;
      const owner = { page: 'service', name: Name };
      const title = facts(Name, service.Image, ...Networks, ...service.Ports);
      const label = [
        endButton(route, Name, { title }, h('span', {}, stack ? Name.replace(`${stack}_`, '') : Name)),
        h('a', { href: href(owner), title: `Tasks and logs of ${Name}` }, badge(serviceStatus(service))),
      ];
      rows.push({ key: `service ${Name}`, label, networks: Networks, tasks: tasksOf.get(Name) ?? [], owner });
    }
  }
  const containers = tasksOf.get('');
  if (containers) {
    const networks = [...new Set(containers.flatMap((task) => task.Networks))];
    rows.push({ key: 'standalone', label: ['standalone'], networks: [] });
    rows.push({ key: 'containers', label: [h('span.muted', {}, 'containers')], networks, tasks: containers });
  }
  return rows;
}

/**
 * @param {Row[]} rows
 * @returns {Rail[]}
 */
function railsOf(rows) {
  const members = rows.flatMap((row, index) => row.networks.map((network) => ({ network, index })));
  return [...groupBy(members, (member) => member.network)]
    .sort(([, a], [, b]) => b.length - a.length)
    .slice(0, isPhone() ? MAX_RAILS_ON_PHONE : MAX_RAILS)
    .map(([network, stops]) => ({ network, first: stops[0].index, last: stops[stops.length - 1].index }))
    .sort((a, b) => compareNames(a.network, b.network));
}

/** The width at which the style sheets change their layout. */
export function isPhone() {
  return innerWidth <= 720;
}

/**
 * The piece of each rail that passes a row.
 * @param {Rail[]} rails
 * @param {Row} row
 * @param {number} index
 */
function stops(rails, row, index) {
  const pieces = rails.map(({ network, first, last }) => {
    const classes = [
      index <= first && 'lead',
      index > first && index <= last && 'up',
      index >= first && index < last && 'down',
      row.networks.includes(network) && 'stop',
    ];
    return h('i', {
      class: classes.filter(Boolean).join(' '),
      style: colour(network),
      title: index <= last && network,
    });
  });
  return h('span.rails', { 'aria-hidden': true }, pieces);
}

/**
 * @param {Route} route
 * @param {Host} host
 */
function hostHead(route, host) {
  const { tone, text } = hostStatus(host);
  const title = facts(host.Name, host.Role, host.Address, text);
  const Load = host.Load ?? undefined;
  const isWell = host.State === 'ready' && host.Availability === 'active';
  return h(
    'th',
    { key: host.Id, scope: 'col' },
    endButton(route, `node:${host.Name}`, { title, 'aria-label': title }, mark(tone), h('span', {}, host.Name)),
    h('small', {}, link({ page: 'host', name: host.Id }, facts(host.Role, !isWell && text))),
    Load &&
      h(
        'div.meters',
        {},
        meter('CPU', Load.CpuPercent),
        meter('Memory', Load.MemoryPercent),
        meter('Disk', Load.DiskPercent),
      ),
  );
}

/**
 * @param {Route} route
 * @param {Row} row
 * @param {string[]} columns Names of hosts. The empty one has the tasks without a host.
 */
function cells(route, row, columns) {
  const tasksOn = groupBy(row.tasks ?? [], (task) => task.Host);
  return columns.map((host) => {
    const all = tasksOn.get(host) ?? [];
    const shown = all.length > MAX_CELL_TASKS ? worstFirst(all, taskStatus).slice(0, MAX_CELL_TASKS - 1) : all;
    const rest = all.length > shown.length && link(row.owner ?? { page: 'hosts' }, `+${all.length - shown.length}`);
    const buttons = shown.map((task) => taskButton(route, task));
    return h('td', { key: host, class: host && 'lane' }, all.length > 0 && h('div.tasks', {}, buttons, rest));
  });
}

/**
 * Tasks are reached with the arrow keys, so that Tab does not stop at hundreds of them.
 * @param {Route} route
 * @param {Task} task
 */
function taskButton(route, task) {
  const { tone, text } = taskStatus(task);
  const title = facts(task.Name, text, task.Message, ...task.Addresses);
  const slot = task.Name.match(/\.(\d+)$/);
  const label = task.Service ? slot && `#${slot[1]}` : task.Name;
  const props = { key: task.Id, class: `task ${tone}`, title, 'aria-label': title, tabindex: -1 };
  return endButton(route, task.Name, props, mark(tone), label ? h('span', {}, label) : undefined);
}

function legend() {
  return h(
    'p.legend',
    {},
    badge({ tone: 'good', text: 'works' }),
    badge({ tone: 'busy', text: 'changes' }),
    badge({ tone: 'warn', text: 'has a warning' }),
    badge({ tone: 'bad', text: 'does not work' }),
    badge({ tone: 'idle', text: 'idle' }),
    h('span.line.good', {}, 'path works'),
    h('span.line.warn', {}, 'loses packets'),
    h('span.line.bad', {}, 'is broken'),
    h('span.muted', {}, 'Bars: CPU, memory, disk'),
  );
}
