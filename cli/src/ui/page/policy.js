// For each overlay, a table of who may connect to whom.

import { h } from './dom.js';
import { count, facts } from './format.js';
import { matches } from './model.js';
import { badge, card, filterBox, heading, link, mark, note, omitted, table } from './parts.js';
import { OUTSIDE, pairKey, reachOn } from './reach.js';

/** @typedef {import('./reach.js').Reach} Reach */

/** With more services, a network has a list instead of a column for each. */
const MAX_COLUMNS = 16;
const MAX_NETWORKS = 24;
/** Rules in one cell. Its tooltip has all. */
const MAX_IN_CELL = 4;

/** @type {Record<string, string>} */
const MEANINGS = { good: 'allowed', warn: 'seen, no rule', bad: 'dropped in the last minute' };

/** @type {Record<string, Status | undefined>} */
const MODES = {
  enforce: { tone: 'good', text: 'Enforces: what has no rule is dropped' },
  learn: { tone: 'busy', text: 'Learns: everything passes, and is recorded' },
  open: { tone: 'idle', text: 'Open: everything passes, whatever the rules say' },
};

/**
 * @param {State} state
 * @param {Overview} overview
 */
export function policyPage({ route }, { Networks, Services }) {
  const overlays = Networks.filter(({ Policy }) => Policy);
  const members = Services.filter(({ Name }) => matches(route.filter, Name)).flatMap((service) => service.Networks);
  const found = overlays.filter(({ Name }) => matches(route.filter, Name) || members.includes(Name));
  const rank = (/** @type {Network} */ { Policy }) => Object.keys(MODES).indexOf(Policy);
  const shown = found.sort((a, b) => rank(a) - rank(b)).slice(0, MAX_NETWORKS);
  const enforcing = overlays.filter(({ Policy }) => Policy === 'enforce').length;
  const summary = facts(count(overlays.length, 'overlay'), `${enforcing} enforced`);
  return [
    heading('Policy', summary, filterBox(route, 'Filter networks, services')),
    ...shown.map((network) => networkCard(route, network, Services)),
    found.length === 0 && card('', note('No overlay networks.')),
    omitted(found.length, MAX_NETWORKS),
  ];
}

/**
 * @param {Route} route
 * @param {Network} network
 * @param {Service[]} all
 */
function networkCard({ filter }, network, all) {
  const reach = reachOn(network, all);
  const mode = h('p.mode', {}, badge(MODES[network.Policy] ?? { tone: 'idle', text: network.Policy }));
  if (reach.services.length === 0 || (network.Policy === 'open' && reach.pairs.size === 0)) {
    return card(network.Name, mode);
  }
  const findings = link({ page: 'findings', filter: 'PolicyDrops' }, 'The findings');
  const advice = h('code', {}, `shoal policy suggest ${network.Name}`);
  return card(
    network.Name,
    mode,
    reach.services.length <= MAX_COLUMNS ? crossTable(network, reach) : list(filter, network, reach),
    network.Missing.length > 0 && note(mark('warn'), ' Seen, and no rule allows it. ', advice, ' prints the rules.'),
    network.Dropped.length > 0 && note(mark('bad'), ' Dropped in the last minute. ', findings, ' have the rules.'),
  );
}

/**
 * @param {Network} network
 * @param {ReturnType<typeof reachOn>} reach
 */
function crossTable({ Internal }, { services, pairs }) {
  const columns = [...services.map(({ Name }) => Name), ...(Internal ? [] : [OUTSIDE])];
  const head = columns.map((name) => h('th', { scope: 'col' }, end(name)));
  const row = (/** @type {Child} */ title, /** @type {string} */ key, /** @type {View[]} */ cells) =>
    h('tr', { key }, h('th', { scope: 'row' }, title), cells);
  const rows = services.map(({ Name: from }) => {
    const cells = columns.map((to) => h('td', { 'data-pair': pairKey(from, to) }, rules(pairs.get(pairKey(from, to)))));
    return row(end(from), from, cells);
  });
  const published = [...services.map(({ Ports }) => Ports), ...(Internal ? [] : [[]])];
  const cells = published.map((allowed) => h('td', {}, rules({ allowed, missing: [], dropped: [] })));
  const anybody = published.flat().length > 0 && row(h('span.muted', {}, '(published)'), OUTSIDE, cells);
  const corner = h('td.muted', {}, 'from ↓ to →');
  return h('div.reach', {}, h('table', {}, h('thead', {}, h('tr', {}, corner, head)), h('tbody', {}, rows, anybody)));
}

/**
 * @param {string} filter
 * @param {Network} network
 * @param {ReturnType<typeof reachOn>} reach
 */
function list(filter, network, { pairs }) {
  const found = [...pairs.values()].filter(({ from, to }) => matches(filter, network.Name, from, to));
  return table(found, ({ from, to }) => pairKey(from, to), {
    From: ({ from }) => end(from),
    To: ({ to }) => end(to),
    Ports: rules,
  });
}

/** @param {string} name */
function end(name) {
  return name === OUTSIDE ? h('span.muted', {}, name) : link({ page: 'service', name }, name);
}

/** @param {Reach | undefined} reach */
function rules(reach) {
  /** @type {Status[]} */
  const all = [
    ...(reach?.dropped ?? []).map((text) => ({ tone: /** @type {Tone} */ ('bad'), text })),
    ...(reach?.missing ?? []).map((text) => ({ tone: /** @type {Tone} */ ('warn'), text })),
    ...(reach?.allowed ?? []).map((text) => ({ tone: /** @type {Tone} */ ('good'), text })),
  ];
  const title = all.map(({ tone, text }) => `${text}: ${MEANINGS[tone]}`).join('\n');
  const more = all.length > MAX_IN_CELL && h('span.muted', {}, `${all.length - MAX_IN_CELL} more`);
  return all.length > 0 && h('div.rules', { title }, all.slice(0, MAX_IN_CELL).map(badge), more);
}
