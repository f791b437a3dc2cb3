// The panel beside the map: the two ends, the verdict, and each hop.

import { h } from './dom.js';
import { clock, count, facts } from './format.js';
import { isOld } from './model.js';
import { badge, mark, note, terms } from './parts.js';
import { amend } from './route.js';
import { runTrace } from './store.js';

/** @type {Record<string, Tone | undefined>} */
const HOP_TONES = { ok: 'good', broken: 'bad', unknown: 'warn', unreached: 'idle' };

/** The hops before a broken one that begin unfolded. */
const LEADING_HOPS = 2;

/** @param {State} state */
export function tracePanel({ route, trace, nowMs }) {
  const form = h(
    'form',
    { onsubmit: (event) => submit(event, route) },
    field('from', route.from, 'service, task or node:NAME'),
    field('to', route.to, 'name or address, and :PORT'),
    h('button.primary', {}, 'Trace'),
  );
  const clear = h('button.plain', { onclick: () => amend({ from: '', to: '' }) }, 'Clear');
  return h(
    'aside.card.trace',
    { 'aria-label': 'Trace', 'data-open': Boolean(route.from || route.to), 'data-stale': isOld(trace?.timeMs, nowMs) },
    h(
      'h2',
      {},
      'Trace',
      trace?.timeMs && h('span.muted', {}, `as of ${clock(trace.timeMs)}`),
      (route.from || route.to) && clear,
    ),
    form,
    h('div', { 'aria-live': 'polite' }, outcome(route, trace)),
    trace?.value && hops(trace.value),
    trace?.value && backends(trace.value),
  );
}

/**
 * @param {'from' | 'to'} name
 * @param {string} value
 * @param {string} placeholder
 */
function field(name, value, placeholder) {
  const plain = { autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false' };
  return h('label', {}, h('span', {}, name), h('input', { name, value, placeholder, required: true, ...plain }));
}

/**
 * @param {SubmitEvent} event
 * @param {Route} route
 */
function submit(event, route) {
  event.preventDefault();
  const fields = new FormData(/** @type {HTMLFormElement} */ (event.target));
  const [from, to] = ['from', 'to'].map((name) => String(fields.get(name)).trim());
  if (from === route.from && to === route.to) runTrace();
  else amend({ from, to });
}

/**
 * @param {Route} route
 * @param {Answer<Trace> | undefined} trace
 */
function outcome(route, trace) {
  if (trace?.value) return verdict(trace.value);
  if (trace?.error)
    return h('div.verdict.warn', {}, h('h3', {}, mark('warn'), 'Cannot trace'), h('p', {}, trace.error));
  if (trace) return h('div.verdict.busy', {}, h('h3', {}, mark('busy'), 'Sending packets…'));
  if (route.from) return note('Now choose the destination.');
  return h(
    'div.intro',
    {},
    h('p', {}, 'Choose two hosts, services or tasks on the map. Shoal sends a real packet, and shows for each hop:'),
    terms({ should: 'what the cluster wants', is: 'what the kernel has', saw: 'what the packet met' }),
  );
}

/** @param {Trace} trace */
function verdict({ From, To, Arrived, Code, Message, Remedy }) {
  const tone = Arrived ? (Code ? 'warn' : 'good') : 'bad';
  return h(
    'div.verdict',
    { class: tone },
    h('h3', {}, mark(tone), Arrived ? 'Arrived' : 'Did not arrive', Code && h('code', {}, Code)),
    h('p.muted', {}, `${From} → ${To}`),
    Message && h('p', {}, Message),
    Remedy && h('p', {}, h('b', {}, 'Remedy: '), Remedy),
  );
}

/**
 * If a hop is broken, only it and the hops just before it begin unfolded, so that it is in view.
 * @param {Trace} trace
 */
function hops({ Hops }) {
  const broken = Hops.findIndex(({ State }) => State === 'broken');
  const isOpen = (/** @type {number} */ index) => broken < 0 || (index >= broken - LEADING_HOPS && index <= broken);
  const items = Hops.map((each, index) => hop(each, isOpen(index)));
  return h('ol.hops', {}, items);
}

/**
 * @param {Hop} hop
 * @param {boolean} open
 */
function hop({ Name, Host, State, Should, Is, Saw }, open) {
  const tone = HOP_TONES[State] ?? 'warn';
  const summary = h('summary', {}, Name, Host && h('span.muted', {}, `on ${Host}`), h('em', {}, State));
  const details = h('details', { open }, summary, terms({ should: Should, is: Is, saw: Saw }));
  return h('li.hop', { class: tone }, mark(tone), details);
}

/** @param {Trace} trace */
function backends({ Backends, Untried }) {
  const items = Backends.map(({ Name, Host, Address, Code }) =>
    h(
      'li',
      {},
      h('span', {}, Name, ' ', h('span.muted', {}, facts(Host, Address))),
      badge({ tone: Code ? 'bad' : 'good', text: Code || 'arrived' }),
    ),
  );
  const rest = Untried > 0 && h('li.muted', {}, `${count(Untried, 'more backend')} not tried`);
  return items.length > 0 && h('div.backends', {}, h('h4', {}, 'Backends'), h('ul', {}, items, rest));
}
