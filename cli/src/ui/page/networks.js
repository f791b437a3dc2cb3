// The list of networks with the address pools, and the page of one network with the holders of its addresses.

import { contains, normal } from './addresses.js';
import { h } from './dom.js';
import { compareNames, count, facts, number } from './format.js';
import { kernelsCard } from './kernels.js';
import { groupBy, matches, probeStatus } from './model.js';
import { badge, card, filterBox, heading, hostLink, link, note, table, terms } from './parts.js';
import { meter } from './usage.js';

/** The size of a larger subnet would fill the row, and it never runs out. */
const MAX_SHOWN_SIZE = 2 ** 32;
/** From here on, a subnet is nearly full. */
const WARN_PERCENT = 90;
/** Subnets that the row of a pool names. */
const MAX_IN_POOL = 6;

/** @type {Record<string, string | undefined>} */
const KINDS = { vip: 'VIP' };

/**
 * @param {State} state
 * @param {Overview} overview
 */
export function networksPage({ route, pools }, overview) {
  const filter = filterBox(route, 'Filter names, addresses, VNIs');
  if (!pools.value) return [heading('Networks', '', filter), card('', note(pools.error ?? 'Loading…'))];
  const all = [...groupBy(pools.value.filter(isSubnet), (row) => row.Network).values()];
  const isFound = (/** @type {PoolRow} */ { Network, Subnet, Driver, VNI }) =>
    matches(route.filter, Network, Subnet, Driver, String(VNI || '')) || contains(Subnet, route.filter);
  const found = all.filter((rows) => rows.some(isFound)).sort(([a], [b]) => compareNames(a.Network, b.Network));
  const summaries = new Map(overview.Networks.map((network) => [network.Name, network]));
  const rows = table(found, ([{ Network }]) => Network, {
    Network: (subnets) => {
      const [{ Network: name }] = subnets;
      const filter = subnets.some(({ Subnet }) => Subnet !== route.filter && contains(Subnet, route.filter));
      return link({ page: 'network', name, filter: filter ? route.filter : '' }, h('b', {}, name));
    },
    Driver: ([row]) => driver(row, summaries.get(row.Network)),
    VNI: ([{ VNI }]) => VNI > 0 && h('code', {}, VNI),
    Subnets: (subnets) => subnets.map(({ Subnet }) => h('div', {}, h('code', {}, Subnet))),
    Addresses: (subnets) => subnets.map((row) => h('div', {}, usage(row))),
    Paths: ([{ Network, VNI }]) => {
      const summary = summaries.get(Network);
      return VNI > 0 && summary && badge(probeStatus(summary));
    },
  });
  const overlays = all.filter(([{ VNI }]) => VNI > 0).length;
  return [
    heading('Networks', facts(count(all.length, 'network'), count(overlays, 'overlay')), filter),
    card('', pools.error && note(pools.error), h('div.bounded', {}, rows)),
    poolsCard(pools.value),
  ];
}

/**
 * @param {State} state
 * @param {Overview} overview
 */
export function networkPage(state, overview) {
  const { route, pools } = state;
  const subnets = pools.value?.filter((row) => isSubnet(row) && row.Network === route.name);
  if (!subnets) return [heading(route.name, pools.error ?? 'Loading…')];
  if (subnets.length === 0) return [heading(route.name, 'The cluster has no such network.')];
  const summary = overview.Networks.find(({ Name }) => Name === route.name);
  const [{ VNI }] = subnets;
  const details = terms({
    ...Object.fromEntries(subnets.map((row) => [row.Subnet, usage(row)])),
    VNI: VNI > 0 && h('code', {}, VNI),
    Policy: summary?.Policy && link({ page: 'policy', filter: route.name }, summary.Policy),
    Paths: VNI > 0 && summary && badge(probeStatus(summary)),
  });
  return [
    heading(route.name, driver(subnets[0], summary), filterBox(route, 'Filter addresses, holders')),
    h('div.card.details', {}, details),
    kernelsCard(state, overview),
    addressesCard(state, overview),
  ];
}

/** @param {PoolRow} row */
function isSubnet({ Subnet }) {
  return Subnet !== '';
}

/**
 * @param {PoolRow} row
 * @param {Network | undefined} summary
 */
function driver({ Driver, Node }, summary) {
  const { Encrypted = false, Internal = false } = summary ?? {};
  return facts(Node ? `${Driver} on ${Node}` : Driver, Encrypted && 'encrypted', Internal && 'internal');
}

/** @param {PoolRow} row */
function usage({ Used, Addresses }) {
  const size = Number(Addresses);
  if (size >= MAX_SHOWN_SIZE) return h('span.figure', {}, meter('Used', 0), `${number(Used)} used`);
  const percent = Math.min(100, Math.floor((100 * Used) / Math.max(1, size)));
  /** @type {Status | false} */
  const status =
    percent >= WARN_PERCENT && (Used < size ? { tone: 'warn', text: 'nearly full' } : { tone: 'bad', text: 'full' });
  return h('span.figure', {}, meter('Used', percent), `${number(Used)} of ${number(size)}`, status && badge(status));
}

/** @param {PoolRow[]} all */
function poolsCard(all) {
  const pools = [...groupBy(all, (row) => row.Pool)].map(([name, rows]) => ({ name, subnets: rows.filter(isSubnet) }));
  const rows = table(pools, ({ name }) => name, {
    Pool: ({ name }) => (name ? h('code', {}, name) : h('span.muted', {}, 'outside of the pools')),
    Subnets: ({ subnets }) => number(subnets.length),
    Taken: ({ subnets }) => [
      ...subnets
        .slice(0, MAX_IN_POOL)
        .map(({ Subnet, Network }) =>
          link({ page: 'network', name: Network }, h('code.pair', { title: Network }, Subnet)),
        ),
      subnets.length > MAX_IN_POOL && h('span.muted', {}, `and ${number(subnets.length - MAX_IN_POOL)} more`),
    ],
  });
  return card('Address pools', rows);
}

/**
 * @param {State} state
 * @param {Overview} overview
 */
function addressesCard({ route, addresses: { value, error } }, overview) {
  if (!value) return card('Addresses', note(error ?? 'Loading…'));
  const filter = normal(route.filter);
  const found = value.Addresses.filter((it) => matches(filter, it.Address, it.Kind, it.Holder, it.MAC, it.Node));
  const services = new Set(overview.Services.map(({ Name }) => Name));
  const holder = (/** @type {HeldAddress} */ { Kind, Holder }) => {
    const service = Kind === 'vip' ? Holder : Holder.replace(/\..*/, '');
    const isOfService = ['vip', 'task', 'reservation'].includes(Kind) && services.has(service);
    return isOfService ? link({ page: 'service', name: service }, Holder) : Holder;
  };
  const rows = table(found, ({ Address }) => Address, {
    Address: ({ Address }) => h('code', {}, Address),
    Kind: ({ Kind }) => KINDS[Kind] ?? Kind,
    Holder: holder,
    MAC: ({ MAC }) => MAC && h('code', {}, MAC),
    Host: ({ Node }) => Node && hostLink(overview, Node),
  });
  const kinds = [...groupBy(value.Addresses, ({ Kind }) => KINDS[Kind] ?? Kind)];
  // On a dual-stack network, a holder has two addresses.
  const holders = (/** @type {HeldAddress[]} */ all) =>
    new Set(all.map((it) => `${it.Holder} ${it.MAC} ${it.Node}`)).size;
  const totals = facts(...kinds.map(([kind, all]) => count(holders(all), kind)));
  return h(
    'section.card.holders',
    { key: 'addresses' },
    h('h2', {}, 'Addresses', h('span.muted', {}, totals)),
    error && note(error),
    value.Hidden > 0 && note(`Holders that you may not see have ${number(value.Hidden)} of the addresses.`),
    (found.length > 0 || value.Hidden === 0) && rows,
  );
}
