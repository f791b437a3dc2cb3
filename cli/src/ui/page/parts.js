// Small views that several pages share.

import { h } from './dom.js';
import { number } from './format.js';
import { amend, choose, href } from './route.js';

/** A longer table would slow down each update. The filter reaches the other rows. */
export const MAX_ROWS = 300;

/**
 * The shape of a tone, for use next to a text that says the same.
 * @param {Tone} tone
 */
export function mark(tone) {
  return h('i.mark', { class: tone, 'aria-hidden': true });
}

/** @param {Status} status */
export function badge({ tone, text }) {
  return h('span.badge', { class: tone }, mark(tone), text);
}

/**
 * @param {Partial<Route>} route
 * @param {...Child} children
 */
export function link(route, ...children) {
  return h('a', { href: href(route) }, ...children);
}

/**
 * A link to the host of this name, or only the name if the cluster has no such host.
 * @param {Overview} overview
 * @param {string} name
 */
export function hostLink(overview, name) {
  const host = overview.Hosts.find((candidate) => candidate.Name === name);
  return host ? link({ page: 'host', name: host.Id }, name) : name;
}

/**
 * A button that chooses `end` for the trace.
 * @param {Route} route
 * @param {string} end
 * @param {Props} props
 * @param {...Child} children
 */
export function endButton({ from, to }, end, props, ...children) {
  const name = to.replace(/(:\d+)?(\/\w+)?$/, '');
  // Within its stack, a service has its short name.
  const role =
    (end === from && 'from') || ([name, from.replace(/_.*/, () => `_${name}`)].includes(end) && name !== '' && 'to');
  const state = { 'data-end': end, 'data-role': role, 'aria-pressed': String(Boolean(role)) };
  return h('button.end', { key: end, ...props, ...state, onclick: () => choose(end) }, ...children);
}

/**
 * @param {string} title
 * @param {Child} summary
 * @param {...Child} controls
 */
export function heading(title, summary, ...controls) {
  return h('div.heading', {}, h('div', {}, h('h1', {}, title), h('p', {}, summary)), ...controls);
}

/**
 * @param {Route} route
 * @param {string} label
 */
export function filterBox(route, label) {
  return h('input', {
    id: 'filter',
    type: 'search',
    placeholder: label,
    'aria-label': label,
    autocomplete: 'off',
    spellcheck: 'false',
    value: route.filter,
    oninput: (event) => amend({ filter: event.target.value }),
  });
}

/**
 * @param {string} title
 * @param {...(Child | Child[])} children
 */
export function card(title, ...children) {
  return h('section.card', { key: title }, title && h('h2', {}, title), ...children);
}

/**
 * A command for a shell, with a button that copies it.
 * @param {string} text
 */
export function command(text) {
  const copy = h('button.plain', { type: 'button', onclick: () => navigator.clipboard.writeText(text) }, 'Copy');
  return text && h('p.command', {}, h('code', {}, text), copy);
}

/** @param {...Child} children */
export function note(...children) {
  return h('p.note', {}, ...children);
}

/**
 * Says how many items a list leaves out, if any.
 * @param {number} all
 * @param {number} shown
 */
export function omitted(all, shown) {
  return all > shown && note(`${number(all - shown)} more are not listed. Use the filter to find them.`);
}

/**
 * @template T
 * @param {T[]} items
 * @param {(item: T) => string} keyOf
 * @param {Record<string, (item: T) => Child | Child[]>} columns The cell of an item, by the column's title.
 */
export function table(items, keyOf, columns) {
  if (items.length === 0) return note('None.');
  const entries = Object.entries(columns);
  const head = entries.map(([title]) => h('th', { scope: 'col' }, title));
  const cells = (/** @type {T} */ item) => entries.map(([title, cell]) => h('td', { 'data-title': title }, cell(item)));
  const rows = items.slice(0, MAX_ROWS).map((item) => h('tr', { key: keyOf(item) }, cells(item)));
  return h(
    'div.table',
    {},
    h('table.list', {}, h('thead', {}, h('tr', {}, head)), h('tbody', {}, rows)),
    omitted(items.length, MAX_ROWS),
  );
}

/**
 * Terms and their values. A term without a value is left out.
 * @param {Record<string, Child>} values
 */
export function terms(values) {
  const present = Object.entries(values).filter(([, value]) => value);
  return h(
    'dl',
    {},
    present.map(([term, value]) => h('div', { key: term }, h('dt', {}, term), h('dd', {}, value))),
  );
}
