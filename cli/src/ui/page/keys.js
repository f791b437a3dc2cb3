// The keys of the page: `/` for the filter, Escape to clear, and arrows on the map.

import { amend } from './route.js';

/** @type {Record<string, [number, number] | undefined>} */
const DIRECTIONS = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] };

const LINE_PX = 24;
/** An end that is less far ahead is in the same row or column. */
const MIN_STEP_PX = 8;
/** A step sideways counts this many times its length, so that the focus stays in its row or column. */
const SIDEWAYS_COST = 4;

/** @param {KeyboardEvent} event */
export function handleKey(event) {
  const { key, target } = event;
  if (event.ctrlKey || event.metaKey || event.altKey || !(target instanceof HTMLElement)) return;
  if (target instanceof HTMLInputElement) return;
  const direction = DIRECTIONS[key];
  if (key === '/') document.getElementById('filter')?.focus();
  else if (key === 'Escape') amend({ from: '', to: '' });
  else if (direction && target.matches('.end')) nearestEnd(target, direction)?.focus();
  else return;
  event.preventDefault();
}

/**
 * @param {HTMLElement} origin
 * @param {[number, number]} direction
 */
function nearestEnd(origin, [right, down]) {
  const [x, y] = centre(origin);
  let nearest;
  let lowestCost = Infinity;
  for (const end of /** @type {NodeListOf<HTMLElement>} */ (document.querySelectorAll('.end'))) {
    const [endX, endY] = centre(end);
    const ahead = (endX - x) * right + (endY - y) * down;
    const sideways = Math.abs((endX - x) * down + (endY - y) * right);
    const cost = ahead + SIDEWAYS_COST * sideways;
    if (ahead > MIN_STEP_PX && cost < lowestCost) [nearest, lowestCost] = [end, cost];
  }
  return nearest;
}

/**
 * Upright names of hosts differ in height, so this is the centre of the element's first line.
 * @param {HTMLElement} element
 */
function centre(element) {
  const { x, y, width, height } = element.getBoundingClientRect();
  return [x + width / 2, y + Math.min(height, LINE_PX) / 2];
}
