// The address after `#` holds all that the user has chosen, so that Back and reloading work.

/** @returns {Route} */
export function currentRoute() {
  const [, page, query] = location.hash.match(/^#\/([a-z]*)\??(.*)/) ?? [];
  const parameters = new URLSearchParams(query);
  const get = (/** @type {string} */ name) => parameters.get(name) ?? '';
  return {
    page: page || 'map',
    name: get('name'),
    filter: get('filter'),
    from: get('from'),
    to: get('to'),
    task: get('task'),
    search: get('search'),
  };
}

/** @param {Partial<Route>} route */
export function href({ page, ...parameters }) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)).toString();
  return `#/${page}${query && '?'}${query}`;
}

/**
 * Changes parameters of the current page, without an entry in the browser's history.
 * @param {Partial<Route>} changes
 */
export function amend(changes) {
  history.replaceState(null, '', href({ ...currentRoute(), ...changes }));
  dispatchEvent(new HashChangeEvent('hashchange'));
}

/**
 * Chooses an end of the trace: the source, then the destination. A third choice starts over.
 * @param {string} end
 */
export function choose(end) {
  const { from, to } = currentRoute();
  if (from && !to) amend(from === end ? { from: '' } : { to: end });
  else amend({ from: end, to: from ? '' : to });
}
