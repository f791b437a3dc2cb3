// The services by stack, and the page of one service.

import { h } from './dom.js';
import { findingsCard } from './findings.js';
import { count, duration, facts } from './format.js';
import { logCard } from './logs.js';
import { groupBy, selectServices, serviceStatus } from './model.js';
import { badge, card, filterBox, heading, link, MAX_ROWS, note, omitted, table, terms } from './parts.js';
import { tasksCard } from './tasks.js';

/** Rules of each kind among the details of a service. */
const MAX_RULES = 6;

/**
 * @param {State} state
 * @param {Overview} overview
 */
export function stacksPage({ route }, overview) {
  const { Services, Routes } = overview;
  const found = selectServices(Services, route.filter);
  const stacks = new Set(Services.map((service) => service.Stack).filter(Boolean));
  const cards = [...groupBy(found.slice(0, MAX_ROWS), (service) => service.Stack)].map(([stack, services]) =>
    card(
      stack || 'No stack',
      table(services, (service) => service.Name, {
        Service: (service) => link({ page: 'service', name: service.Name }, h('b', {}, service.Name)),
        Tasks: (service) => badge(serviceStatus(service)),
        Mode: (service) => facts(service.Mode, service.Update !== 'completed' && update(service)),
        Image: (service) => h('code', { title: service.Image }, service.Image.split('@')[0]),
        Networks: (service) => service.Networks.join(', '),
        Ports: ports,
      }),
    ),
  );
  const summary = facts(count(stacks.size, 'stack'), count(Services.length, 'service'));
  return [
    heading('Stacks', summary, filterBox(route, 'Filter services')),
    routesCard(Routes.filter(({ Service }) => found.some(({ Name }) => Name === Service))),
    ...cards,
    snapshotsCard(overview, (name) => found.some(({ Name }) => Name === name)),
    found.length === 0 && card('', note('No services.')),
    omitted(found.length, MAX_ROWS),
  ];
}

/**
 * @param {State} state
 * @param {Overview} overview
 */
export function servicePage(state, overview) {
  const { route } = state;
  const service = overview.Services.find(({ Name }) => Name === route.name);
  if (!service) return [heading(route.name, 'The cluster has no such service.')];
  const details = terms({
    Tasks: badge(serviceStatus(service)),
    Mode: service.Mode,
    Image: h('code', {}, service.Image),
    Networks: service.Networks.join(', '),
    Ports: ports(service),
    'Allows from': rules(service, service.AllowFrom),
    'Allows to': rules(service, service.AllowTo),
    Names: service.ResolveEarly && 'lead to tasks that are not healthy yet',
    Update: update(service),
  });
  const summary = service.Stack ? `A service of the stack ${service.Stack}` : 'A service';
  const [tasks, logs] = [tasksCard(state, overview), logCard(state)];
  return [
    heading(service.Name, summary, filterBox(route, 'Filter tasks')),
    h('div.card.details', {}, details),
    findingsCard(overview, (finding) => finding.Object === service.Name),
    routesCard(overview.Routes.filter(({ Service }) => Service === service.Name)),
    snapshotsCard(overview, (name) => name === service.Name),
    // The logs of a chosen task come first, so that they are in view.
    ...(route.task ? [logs, tasks] : [tasks, logs]),
  ];
}

/** @param {RouteSummary[]} routes */
function routesCard(routes) {
  const rows = table(routes.slice(0, MAX_ROWS), (it) => `${it.Route} ${it.Service}`, {
    Route: (it) => h('b', {}, it.Route),
    Service: (it) => link({ page: 'service', name: it.Service }, `${it.Service}:${it.Port}`),
    Share: (it) => `${it.Weight} %`,
    Tasks: (it) => String(it.Tasks),
    Certificate: (it) => it.Error || (it.IsPending ? 'being ordered' : it.Certificate),
  });
  return routes.length > 0 && card('Routes', rows, omitted(routes.length, MAX_ROWS));
}

/**
 * @param {Overview} overview
 * @param {(service: string) => boolean} isShown
 */
function snapshotsCard({ Snapshots, TimeMs }, isShown) {
  const slots = Snapshots.filter(({ Service }) => isShown(Service));
  const ago = (/** @type {number} */ ms) => (ms ? `${duration(Math.max(0, TimeMs - ms))} ago` : 'never');
  const rows = table(slots.slice(0, MAX_ROWS), (it) => `${it.Service}.${it.Slot}`, {
    Task: (it) => link({ page: 'service', name: it.Service }, `${it.Service}.${it.Slot}`),
    Volumes: (it) => it.Volumes.join(', '),
    Host: (it) => link({ page: 'host', name: it.Host }, it.Host),
    Schedule: (it) => (it.EveryMs ? `every ${duration(it.EveryMs)}` : 'none'),
    Newest: (it) => ago(it.TimeMs),
    'Read back': (it) => ago(it.CheckedMs),
    State: (it) => it.Progress || it.Error,
  });
  return slots.length > 0 && card('Snapshots', rows, omitted(slots.length, MAX_ROWS));
}

/** @param {Service} service */
function ports({ Ports }) {
  return Ports.length > 0 && h('code', {}, Ports.join(' '));
}

/**
 * @param {Service} service
 * @param {string[]} all
 */
function rules({ Name }, all) {
  const more = all.length > MAX_RULES && `${all.length - MAX_RULES} more`;
  return all.length > 0 && link({ page: 'policy', filter: Name }, facts(...all.slice(0, MAX_RULES), more));
}

/** @param {Service} service */
function update({ Update }) {
  return Update.replace('_', ' ');
}
