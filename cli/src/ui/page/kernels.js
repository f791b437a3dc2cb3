// What the kernels of a network's hosts should have, and what they have. Hosts are checked only on request.

import { h } from './dom.js';
import { clock, compareNames, count, number } from './format.js';
import { isOld, worstFirst } from './model.js';
import { badge, hostLink, note, table } from './parts.js';
import { amend } from './route.js';
import { checkHosts } from './store.js';

/** A host that has lost a large network has thousands of differences. */
const MAX_DIFFERENCES = 20;

/** @typedef {HostCheck & {name: string}} Checked */

/**
 * @param {State} state
 * @param {Overview} overview
 */
export function kernelsCard({ route, check, nowMs }, overview) {
  const isBusy = check !== undefined && !check.timeMs;
  const host = h('input', {
    name: 'host',
    placeholder: 'All hosts',
    'aria-label': 'The host to check',
    autocomplete: 'off',
    spellcheck: 'false',
    value: route.search,
    oninput: (event) => amend({ search: event.target.value }),
  });
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    if (!isBusy) checkHosts();
  };
  const form = h('form.buttons', { onsubmit }, host, h('button.action', {}, 'Check'));
  const time = check?.timeMs && h('span.muted', {}, `as of ${clock(check.timeMs)}`);
  const waiting = isBusy
    ? 'Checking…'
    : "A check compares each host's kernel with what this network needs. It changes nothing.";
  const none = check?.host ? `No host named ${check.host} has this network now.` : 'No host has this network now.';
  const content = check?.value
    ? (results(check.value, route.name, overview) ?? note(none, ' A host gets it with its first container there.'))
    : note(check?.error ?? waiting);
  return h(
    'section.card.kernels',
    { key: 'kernels', 'data-stale': isOld(check?.timeMs, nowMs) },
    h('h2', {}, 'Hosts', time, form),
    content,
  );
}

/**
 * @param {HostChecks} checks
 * @param {string} network
 * @param {Overview} overview
 */
function results({ Hosts, Unchecked }, network, overview) {
  const all = Object.entries(Hosts).map(([name, check]) => ({ ...check, name }));
  if (all.length === 0) return undefined;
  const hosts = worstFirst(
    all.sort((a, b) => compareNames(a.name, b.name)),
    status,
  );
  /** @type {Record<string, (host: Checked) => Child>} */
  const ofOverlay = {
    VTEP: ({ VTEP }) => VTEP && h('code', {}, VTEP),
    FDB: ({ FDB }) => entries(FDB),
    Neighbours: ({ Neighbours }) => entries(Neighbours),
  };
  const rows = table(hosts, ({ name }) => name, {
    Host: ({ name }) => hostLink(overview, name),
    Kernel: (host) => badge(status(host)),
    ...(hosts.some(({ VTEP }) => VTEP) ? ofOverlay : {}),
  });
  const explanations = hosts.map((host) => explanation(host, network, overview));
  return h(
    'div',
    {},
    h('div.bounded', {}, rows),
    h('div.bounded', {}, explanations),
    Unchecked > 0 && note(`The check has left out ${count(Unchecked, 'host')}. Enter the name of one to check it.`),
  );
}

/**
 * @param {HostCheck} check
 * @returns {Status}
 */
function status({ KernelAgrees, Differences = [] }) {
  if (KernelAgrees === null) return { tone: 'warn', text: 'unknown' };
  return KernelAgrees
    ? { tone: 'good', text: 'agrees' }
    : { tone: 'bad', text: Differences.every(isFault) ? 'has a fault' : count(Differences.length, 'difference') };
}

/**
 * Whether the line is a sentence about something that no command mends.
 * @param {string} line
 */
function isFault(line) {
  return line.startsWith('# ');
}

/** @param {Entries | undefined} counts */
function entries(counts) {
  if (!counts) return undefined;
  const text = `${number(counts.Desired)} desired, ${number(counts.Actual)} actual`;
  return counts.Desired === counts.Actual ? text : badge({ tone: 'bad', text });
}

/**
 * @param {Checked} host
 * @param {string} network
 * @param {Overview} overview
 */
function explanation({ name, Error: error, Differences = [] }, network, { Hosts }) {
  const host = h('b', {}, name);
  if (error) return h('div.differences', { key: name }, h('p', {}, host, `: ${error}`));
  if (Differences.length === 0) return undefined;
  const named = (/** @type {string} */ id) => Hosts.find(({ Id }) => Id === id)?.Name ?? id;
  const faults = Differences.filter(isFault).map((line) =>
    h('p', {}, host, `: ${line.slice(2).replace(/node-\d+/g, named)}`),
  );
  const commands = Differences.filter((line) => !isFault(line));
  const more = commands.length - MAX_DIFFERENCES;
  return h(
    'div.differences',
    { key: name },
    faults,
    commands.length > 0 && h('p', {}, host, ' would agree after these commands:'),
    commands.length > 0 && h('div.output', {}, h('samp', {}, commands.slice(0, MAX_DIFFERENCES).join('\n'))),
    more > 0 &&
      h('p.muted', {}, h('code', {}, `shoal network inspect ${network}`), ` also lists the other ${number(more)}.`),
  );
}
