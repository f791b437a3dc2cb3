// The frame around each page: the navigation, and whether the data is live.

import { h } from './dom.js';
import { eventsPage } from './events.js';
import { findingsPage } from './findings.js';
import { clock } from './format.js';
import { hostPage, hostsPage } from './hosts.js';
import { containerPage } from './logs.js';
import { mapPage } from './map.js';
import { clusterStatus } from './model.js';
import { networkPage, networksPage } from './networks.js';
import { badge, link, mark, note } from './parts.js';
import { policyPage } from './policy.js';
import { href } from './route.js';
import { servicePage, stacksPage } from './services.js';

/** @type {{page: string, tab: string, view: (state: State, overview: Overview) => Child[]}[]} */
const PAGES = [
  { page: 'map', tab: 'Map', view: mapPage },
  { page: 'stacks', tab: 'Stacks', view: stacksPage },
  { page: 'hosts', tab: 'Hosts', view: hostsPage },
  { page: 'networks', tab: 'Networks', view: networksPage },
  { page: 'policy', tab: 'Policy', view: policyPage },
  { page: 'findings', tab: 'Findings', view: findingsPage },
  { page: 'events', tab: 'Events', view: eventsPage },
  { page: 'service', tab: 'Stacks', view: servicePage },
  { page: 'host', tab: 'Hosts', view: hostPage },
  { page: 'container', tab: 'Hosts', view: containerPage },
  { page: 'network', tab: 'Networks', view: networkPage },
];

/** @type {Status} */
const OUT_OF_DATE = { tone: 'warn', text: 'Out of date' };
/** The first page of each tab. */
const TABS = PAGES.filter((page) => page === PAGES.find(({ tab }) => tab === page.tab));

/** @param {State} state */
export function shell(state) {
  const { route, overview } = state;
  const { page, tab, view } = pageOf(route);
  const content = overview ? view(state, overview) : [note('Waiting for the cluster…')];
  const isStale = troubleOf(state) !== '' || !overview?.HasQuorum;
  return [
    header(state, tab),
    h('div', { role: 'status' }, banner(state)),
    h('main', { key: `${page} ${route.name}`, class: `${page}-page`, 'data-stale': isStale }, content),
  ];
}

/** @param {State} state */
export function title(state) {
  const { route, overview } = state;
  const status = troubleOf(state) ? OUT_OF_DATE : overview && clusterStatus(overview);
  return `${status && status.tone !== 'good' ? `${status.text} · ` : ''}${pageOf(route).tab} · Shoal`;
}

/**
 * Why the page may be out of date. Empty while it is live.
 * @param {State} state
 */
function troubleOf({ trouble, isLate }) {
  return trouble || (isLate ? 'The manager does not answer in time.' : '');
}

/** @param {Route} route */
function pageOf(route) {
  return PAGES.find(({ page }) => page === route.page) ?? PAGES[0];
}

/**
 * @param {State} state
 * @param {string} currentTab
 */
function header(state, currentTab) {
  const { overview } = state;
  const tabs = TABS.map(({ page, tab }) =>
    h('a', { href: href({ page }), 'aria-current': tab === currentTab && 'page' }, tab),
  );
  const status =
    overview && link({ page: 'findings' }, badge(troubleOf(state) ? OUT_OF_DATE : clusterStatus(overview)));
  return h(
    'header',
    {},
    h('a.brand', { href: href({ page: 'map' }) }, h('img', { src: 'icon.svg', alt: '' }), 'Shoal'),
    h('nav', {}, tabs),
    h('div.health', {}, status || badge({ tone: 'idle', text: 'Connecting' })),
  );
}

/** @param {State} state */
function banner(state) {
  const [overview, trouble] = [state.overview, troubleOf(state)];
  if (trouble) {
    const age = overview && h('span.muted', {}, `The page shows the cluster as of ${clock(overview.TimeMs)}.`);
    return h('p.banner.warn', {}, mark('warn'), h('span', {}, trouble), age);
  }
  const text = 'The managers have no quorum. The page shows what one of them last knew.';
  return overview?.HasQuorum === false && h('p.banner.bad', {}, mark('bad'), text);
}
