// The buttons of `shoal ui --write`, and the panel that says what a change will do before it is made.

import { h } from './dom.js';
import { command, mark } from './parts.js';
import { confirm, dismiss, propose } from './store.js';

/**
 * @param {string} label
 * @param {string} name
 * @param {Change['query']} query
 */
function button(label, name, query) {
  const props = { key: query.action, 'data-action': query.action, onclick: () => propose(`${label} ${name}`, query) };
  return h('button.action', props, label);
}

/**
 * @param {State} state
 * @param {Overview} overview
 * @param {Service} service
 */
export function serviceButtons({ mayWrite, details }, { Snapshots }, { Name: target, Mode, Wanted }) {
  if (!mayWrite) return undefined;
  return h(
    'div.buttons',
    {},
    Mode === 'replicated' && button('Scale', target, { action: 'scale', target, replicas: String(Wanted + 1) }),
    button('Restart', target, { action: 'restart', target }),
    (details.value?.Deploys.length ?? 0) > 1 && button('Roll back', target, { action: 'rollback', target }),
    Snapshots.some(({ Service }) => Service === target) && button('Snapshot', target, { action: 'snapshot', target }),
  );
}

/**
 * @param {State} state
 * @param {Host} host
 */
export function hostButtons({ mayWrite }, { Id: target, Name, Availability }) {
  if (!mayWrite) return undefined;
  return h(
    'div.buttons',
    {},
    Availability !== 'drain' && button('Drain', Name, { action: 'drain', target }),
    Availability !== 'active' && button('Activate', Name, { action: 'activate', target }),
  );
}

/** @param {State} state */
export function changePanel({ change }) {
  if (!change) return undefined;
  const { title, query, plan, result } = change;
  const replicas =
    query.replicas !== undefined &&
    h('input', {
      name: 'replicas',
      type: 'number',
      min: 0,
      value: query.replicas,
      disabled: result !== undefined,
      oninput: (event) => propose(title, { ...query, replicas: event.target.value }),
    });
  const lines = (/** @type {string[] | undefined} */ all) => (all ?? []).map((sentence) => h('p', {}, sentence));
  const error = result?.error ?? plan.error;
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    confirm();
  };
  return h(
    'form.card.change',
    { key: 'change', 'aria-label': title, onsubmit: submit },
    h('h2', {}, title),
    replicas && h('label', {}, 'Replicas', replicas),
    h('div.plan', {}, lines(plan.value?.Sentences), plan.value && command(plan.value.Command)),
    h(
      'div',
      { 'aria-live': 'polite' },
      error && h('div.result.bad', {}, mark('bad'), h('p', {}, error)),
      result?.value && h('div.result.good', {}, mark('good'), h('div', {}, lines(result.value))),
      result && !result.value && !error && h('div.result.busy', {}, mark('busy'), h('p', {}, 'Working…')),
    ),
    h(
      'div.buttons',
      {},
      !result && h('button.action.confirm', { disabled: !plan.value }, 'Confirm'),
      h('button.action.close', { type: 'button', onclick: dismiss }, result ? 'Close' : 'Cancel'),
    ),
  );
}
