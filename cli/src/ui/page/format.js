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

/** @param {number} value */
export function bytes(value) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  const power = Math.min(units.length - 1, Math.floor(Math.log2(Math.max(1, value)) / 10));
  const scaled = value / 1024 ** power;
  return `${scaled.toFixed(power > 0 && scaled < 10 ? 1 : 0)} ${units[power]}`;
}

/** The number of `--rail-N` colours. */
const COLOURS = 6;

/**
 * The colour of a network or a task. It depends only on the name, so it stays when others come and go.
 * @param {string} name
 */
export function colour(name) {
  const hash = [...name].reduce((sum, letter) => (sum * 31 + letter.charCodeAt(0)) % 65521, 0);
  return `color: var(--rail-${hash % COLOURS})`;
}

/**
 * A few digits tell two builds of an image apart.
 * @param {string} image
 */
export function shortDigest(image) {
  return image.replace(/@sha256:(\w{7})\w+/, ' ($1)');
}
