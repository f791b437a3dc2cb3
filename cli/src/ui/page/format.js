// Numbers and times as text.

const NUMBER = new Intl.NumberFormat('en');
const CLOCK = new Intl.DateTimeFormat('en-GB', { timeStyle: 'medium' });

/** Compares names so that web.2 comes before web.10. */
export const compareNames = new Intl.Collator('en', { numeric: true }).compare;

/** @param {number} value */
export function number(value) {
  return NUMBER.format(value);
}

/**
 * @param {number} value
 * @param {string} noun
 */
export function count(value, noun) {
  return `${number(value)} ${noun}${value === 1 ? '' : 's'}`;
}

/** @param {number} timeMs */
export function clock(timeMs) {
  return CLOCK.format(timeMs);
}

/** @param {number} ms */
export function duration(ms) {
  const seconds = Math.max(0, Math.floor(ms / 1000));
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.floor(seconds / 3600)} h`;
  return `${Math.floor(seconds / 86400)} days`;
}

/**
 * Joins the facts that are present.
 * @param {...(string | false)} parts
 */
export function facts(...parts) {
  return parts.filter(Boolean).join(' · ');
}
