// The map of a large cluster: a cell for each host and each service, and buttons for those that need attention.

import { h } from './dom.js';
import { count, facts, number } from './format.js';
import { groupBy, hostStatus, serviceStatus, TONES, worstFirst } from './model.js';
import { badge, card, endButton, link, mark, omitted } from './parts.js';
import { choose } from './route.js';

const MAX_BUTTONS = 12;

/** The side of a cell in the drawing's units, and what is drawn in it, from its top left corner. */
const CELL = 10;
/** @type {Record<Tone, string>} */
const SHAPES = {
  good: 'm1.5 5a3.5 3.5 0 0 0 7 0a3.5 3.5 0 0 0-7 0',
  busy: 'm5 0l5 5l-5 5l-5-5z',
  warn: 'm5 0l5 9.5h-10z',
  bad: 'm0 2l2-2l3 3l3-3l2 2l-3 3l3 3l-2 2l-3-3l-3 3l-2-2l3-3z',
  idle: 'm2 4h6v2h-6z',
};

/** @type {Record<Tone, string>} */
const WORDS = { good: 'healthy', busy: 'changing', warn: 'impaired', bad: 'down', idle: 'idle' };

/** @typedef {{name: string, end: string, status: Status, details: Partial<Route>}} Cell */

/**
 * @param {Route} route
 * @param {{hosts: Host[], services: Service[]}} selection
 */
export function grid(route, { hosts, services }) {
  const hostCells = hosts.map((host) => ({
    name: host.Name,
    end: `node:${host.Name}`,
    status: hostStatus(host),
    details: { page: 'host', name: host.Id },
  }));
  const serviceCells = services.map((service) => ({
    name: service.Name,
    end: service.Name,
    status: serviceStatus(service),
    details: { page: 'service', name: service.Name },
  }));
  return h('div', {}, section(route, 'Hosts', hostCells), section(route, 'Services', serviceCells));
}

/**
 * @param {Route} route
 * @param {string} title
 * @param {Cell[]} cells
 */
function section(route, title, cells) {
  if (cells.length === 0) return undefined;
  const byTone = groupBy(cells, (cell) => cell.status.tone);
  const totals = TONES.flatMap((tone) => {
    const members = byTone.get(tone);
    return members ? [badge({ tone, text: `${number(members.length)} ${WORDS[tone]}` })] : [];
  });
  const buttons = worstFirst(cells, (cell) => cell.status)
    .slice(0, MAX_BUTTONS)
    .map(({ name, end, status, details }) =>
      h(
        'li',
        { key: end },
        endButton(route, end, {}, mark(status.tone), h('span', {}, name)),
        link(details, status.text),
      ),
    );
  return card(
    title,
    h('p.totals', {}, totals),
    cells.length > MAX_BUTTONS && drawing(cells),
    h('ul.ends', {}, buttons),
    omitted(cells.length, MAX_BUTTONS),
  );
}

/**
 * All cells of a tone are one path, so that 5,000 hosts cost five elements.
 * @param {Cell[]} cells
 */
function drawing(cells) {
  const columns = Math.max(40, Math.ceil(Math.sqrt(cells.length * (innerWidth < 720 ? 1 : 4))));
  const rows = Math.ceil(cells.length / columns);
  const outline = (/** @type {Cell} */ cell, /** @type {number} */ index) =>
    `M${(index % columns) * CELL} ${Math.floor(index / columns) * CELL}${SHAPES[cell.status.tone]}`;
  const paths = TONES.map((tone) =>
    h('path', { class: tone, d: cells.map((cell, i) => (cell.status.tone === tone ? outline(cell, i) : '')).join('') }),
  );

  /** @returns {Cell | undefined} */
  const cellAt = (/** @type {MouseEvent} */ event) => {
    const box = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
    const side = box.width / columns;
    return cells[Math.floor((event.clientY - box.y) / side) * columns + Math.floor((event.clientX - box.x) / side)];
  };
  const props = {
    role: 'img',
    'aria-label': count(cells.length, 'cell'),
    onclick: (/** @type {MouseEvent} */ event) => {
      const cell = cellAt(event);
      if (cell) choose(cell.end);
    },
    onpointermove: (/** @type {MouseEvent} */ event) => {
      const cell = cellAt(event);
      /** @type {HTMLElement} */ (event.currentTarget).title = cell ? facts(cell.name, cell.status.text) : '';
    },
  };
  return h('div.cells', props, h('svg', { viewBox: `0 0 ${columns * CELL} ${rows * CELL}` }, paths));
}
