// The services by stack, and the page of one service.

import { changePanel, serviceButtons } from './changes.js';
import { h } from './dom.js';
import { findingsCard } from './findings.js';
import { count, duration, facts, shortDigest } from './format.js';
import { logCard } from './logs.js';
import { groupBy, selectServices, serviceStatus } from './model.js';
import { badge, card, filterBox, heading, hostLink, link, MAX_ROWS, note, omitted, table, terms } from './parts.js';
import { tasksCard } from './tasks.js';
import { figure, usageCard } from './usage.js';

/** Rules of each kind among the details of a service. */
const MAX_RULES = 6;

/** @type {Record<string, (route: RouteRow) => Child>} */
const ROUTE_COLUMNS = {
  Port: (it) => it.Port,
  Share: (it) => it.Share,
  Tasks: (it) => (it.LacksTasks ? badge({ tone: 'bad', text: 'none' }) : it.Tasks),
  Options: (it) => it.Options,
  Certificate: (it) => facts(it.Certificate, it.Problem),
};

/**
 * @param {State} state
 * @param {Overview} overview
 */
export function stacksPage({ route }, overview) {
  const { Services, RouteRows } = overview;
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
    routesCard(RouteRows.filter(({ Service }) => found.some(({ Name }) => Name === Service))),
    ...cards,
    snapshotsCard(overview, found),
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
  const { Schedule = '', NextRunMs = 0 } = state.details.value ?? {};
  const details = terms({
    Tasks: badge(serviceStatus(service)),
    Mode: service.Mode,
    Schedule: Schedule && h('code', {}, `${Schedule} (UTC)`),
    'Next run': NextRunMs > 0 && (NextRunMs > overview.TimeMs ? `in ${duration(NextRunMs - overview.TimeMs)}` : 'due'),
    Image: h('code', { title: service.Image }, shortDigest(service.Image)),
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
    heading(service.Name, summary, serviceButtons(state, overview, service), filterBox(route, 'Filter tasks')),
    changePanel(state),
    findingsCard(overview, (finding) => finding.Object.split('.')[0] === service.Name),
    h('div.card.details', {}, details),
    usageCard(state.usage, ['cpu', 'memory', 'io']),
    // The logs of a chosen task come first, so that they are in view.
    route.task && logs,
    tasks,
    trafficCard(state, overview, service),
    dataCard(state, overview),
    !route.task && logs,
    releasesCard(state, service),
    deploysCard(state, overview),
  ];
}

/**
 * @param {State} state
 * @param {Overview} overview
 * @param {Service} service
 */
function trafficCard({ usage }, { RouteRows }, { Name }) {
  const routes = RouteRows.filter(({ Service }) => Service === Name);
  const rows = table(routes, (it) => it.Route, {
    Route: (it) => h('b', {}, it.Route),
    ...ROUTE_COLUMNS,
    Requests: (it) => figure(usage.value, it.Route, 'requests'),
    'Errors (5xx)': (it) => figure(usage.value, it.Route, 'errors'),
  });
  return routes.length > 0 && card('Routes', rows);
}

/**
 * @param {State} state
 * @param {Overview} overview
 */
function dataCard({ details }, overview) {
  const claims = details.value?.Claims ?? [];
  const snapshot = (/** @type {Claim} */ { Task, Volume }) => {
    const slot = overview.Snapshots.find((it) => `${it.Service}.${it.Slot}` === Task && it.Volumes.includes(Volume));
    if (!slot) return 'none';
    const schedule = slot.EveryMs ? `every ${duration(slot.EveryMs)}` : 'no schedule';
    return facts(ago(overview, slot.TimeMs), schedule, slot.Progress || slot.Error);
  };
  const rows = table(claims, (it) => `${it.Task} ${it.Volume}`, {
    Volume: (it) => h('b', {}, it.Volume),
    Task: (it) => it.Task,
    Host: (it) => hostLink(overview, it.Host),
    State: (it) =>
      overview.Hosts.some((host) => host.Name === it.Host && host.State === 'down') ? 'its host is down' : it.State,
    Snapshot: snapshot,
  });
  return claims.length > 0 && card('Data', rows);
}

/**
 * @param {State} state
 * @param {Service} service
 */
function releasesCard({ details }, { Stack }) {
  const releases = details.value?.Releases ?? [];
  const rows = table(releases, (it) => it.Release, {
    Release: (it) => h('b', {}, it.Release),
    Time: (it) => it.Time,
    User: (it) => it.User,
    Commit: (it) => it.Commit && h('code', {}, it.Commit),
    Outcome: (it) => it.Outcome,
    Changes: (it) => it.Changes,
  });
  return releases.length > 0 && card(`Releases of ${Stack}`, h('div.releases', {}, rows));
}

/**
 * @param {State} state
 * @param {Overview} overview
 */
function deploysCard({ details }, overview) {
  const { Deploys: deploys = [], Releases = [] } = details.value ?? {};
  const rows = table(deploys, (it) => it.Version, {
    // Beside releases, a version's number would be taken for that of a release.
    ...(Releases.length === 0 && { Version: (it) => h('b', {}, it.Version) }),
    Image: (it) => h('code', { title: it.Image }, shortDigest(it.Image)),
    Deployed: (it) => it.SinceMs > 0 && ago(overview, it.SinceMs),
    State: (it) => it.State,
  });
  return deploys.length > 0 && card('Versions of this service', rows);
}

/**
 * @param {Overview} overview
 * @param {number} timeMs
 */
function ago({ TimeMs }, timeMs) {
  return timeMs ? `${duration(TimeMs - timeMs)} ago` : 'never';
}

/** @param {RouteRow[]} routes */
function routesCard(routes) {
  const rows = table(routes.slice(0, MAX_ROWS), (it) => `${it.Route} ${it.Service}`, {
    Route: (it) => h('b', {}, it.Route),
    Service: (it) => link({ page: 'service', name: it.Service }, it.Service),
    ...ROUTE_COLUMNS,
  });
  return routes.length > 0 && card('Routes', h('div.routes', {}, rows), omitted(routes.length, MAX_ROWS));
}

/**
 * @param {Overview} overview
 * @param {Service[]} services
 */
function snapshotsCard(overview, services) {
  const names = new Set(services.map(({ Name }) => Name));
  const slots = overview.Snapshots.filter(({ Service }) => names.has(Service));
  const rows = table(slots.slice(0, MAX_ROWS), (it) => `${it.Service}.${it.Slot}`, {
    Task: (it) => link({ page: 'service', name: it.Service }, `${it.Service}.${it.Slot}`),
    Volumes: (it) => it.Volumes.join(', '),
    Host: (it) => hostLink(overview, it.Host),
    Schedule: (it) => (it.EveryMs ? `every ${duration(it.EveryMs)}` : 'none'),
    Newest: (it) => ago(overview, it.TimeMs),
    'Read back': (it) => ago(overview, it.CheckedMs),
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
