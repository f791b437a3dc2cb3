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

/** The first page of each tab. */
const TABS = PAGES.filter((page) => page === PAGES.find(({ tab }) => tab === page.tab));

/** @param {State} state */
export function shell(state) {
  const { route, overview, trouble } = state;
  const { page, tab, view } = pageOf(route);
  const content = overview ? view(state, overview) : [note('Waiting for the cluster…')];
  const isStale = trouble !== '' || !overview?.HasQuorum;
  return [
    header(state, tab),
    h('div', { role: 'status' }, banner(state)),
    h('main', { key: `${page} ${route.name}`, class: `${page}-page`, 'data-stale': isStale }, content),
  ];
}

/** @param {State} state */
export function title({ route, overview }) {
  const status = overview && clusterStatus(overview);
  return `${status && status.tone !== 'good' ? `${status.text} · ` : ''}${pageOf(route).tab} · Shoal`;
}

/** @param {Route} route */
function pageOf(route) {
  return PAGES.find(({ page }) => page === route.page) ?? PAGES[0];
}

/**
 * @param {State} state
 * @param {string} currentTab
 */
function header({ overview, trouble }, currentTab) {
  const tabs = TABS.map(({ page, tab }) =>
    h('a', { href: href({ page }), 'aria-current': tab === currentTab && 'page' }, tab),
  );
  const status = overview && !trouble && link({ page: 'findings' }, badge(clusterStatus(overview)));
  return h(
    'header',
    {},
    h('a.brand', { href: href({ page: 'map' }) }, h('img', { src: 'icon.svg', alt: '' }), 'Shoal'),
    h('nav', {}, tabs),
    h('div.health', {}, status || badge({ tone: 'idle', text: 'Connecting' })),
  );
}

/** @param {State} state */
function banner({ overview, trouble }) {
  if (trouble) {
    const age = overview && h('span.muted', {}, `The page shows the cluster as of ${clock(overview.TimeMs)}.`);
    return h('p.banner.warn', {}, mark('warn'), h('span', {}, trouble), age);
  }
  const text = 'The managers have no quorum. The page shows what one of them last knew.';
  return overview?.HasQuorum === false && h('p.banner.bad', {}, mark('bad'), text);
}
