// Who may reach whom, according to the rules and to what a network has learned. All functions are pure.

import { compareNames } from './format.js';

/** The column for all addresses outside of a network. No service can have this name. */
export const OUTSIDE = '(outside)';

/**
 * What one service may connect to at another one, or outside.
 * @typedef {object} Reach
 * @property {string[]} allowed Ports, or subnets with their ports.
 * @property {string[]} missing The same, for connections that were seen and have no rule.
 * @property {string[]} dropped The same, for connections that were dropped in the last minute, each with their number.
 */

/**
 * The services of a network, and the reach of each pair that has any.
 * @param {Network} network
 * @param {Service[]} all
 */
export function reachOn(network, all) {
  const services = all.filter(({ Networks }) => Networks.includes(network.Name));
  const names = new Set(services.map(({ Name }) => Name));
  /** @type {Map<string, Reach & {from: string, to: string}>} */
  const pairs = new Map();

  /**
   * @param {keyof Reach} kind
   * @param {string} from
   * @param {string} to
   * @param {string} what
   */
  function add(kind, from, to, what) {
    if (!names.has(from)) return;
    const pair = pairs.get(pairKey(from, to)) ?? { from, to, allowed: [], missing: [], dropped: [] };
    pair[kind].push(what);
    pairs.set(pairKey(from, to), pair);
  }

  /**
   * @param {keyof Reach} kind
   * @param {string} service
   * @param {string[]} allowFrom
   * @param {string[]} allowTo
   */
  function addRules(kind, service, allowFrom, allowTo) {
    for (const [client, port] of allowFrom.map((rule) => rule.split(':'))) add(kind, client, service, port ?? 'all');
    if (!network.Internal) for (const rule of allowTo) add(kind, service, OUTSIDE, rule);
  }

  for (const { Name, AllowFrom, AllowTo } of services) addRules('allowed', Name, AllowFrom, AllowTo);
  for (const { Service, AllowFrom, AllowTo } of network.Missing) {
    addRules('missing', Service, AllowFrom ? [AllowFrom] : [], AllowTo ? [AllowTo] : []);
  }
  for (const { From, To, IsOutside, Port, Count } of network.Dropped) {
    add('dropped', From, IsOutside ? OUTSIDE : To, `${IsOutside ? `${To}:` : ''}${Port.replace('/tcp', '')} ×${Count}`);
  }
  return { services: services.sort((a, b) => compareNames(a.Name, b.Name)), pairs };
}

/**
 * @param {string} from
 * @param {string} to
 */
export function pairKey(from, to) {
  return `${from} ${to}`;
}
