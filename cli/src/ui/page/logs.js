// The logs of a service, a task or a standalone container.

import { h } from './dom.js';
import { clock, colour } from './format.js';
import { matches } from './model.js';
import { badge, heading, link, note } from './parts.js';
import { amend } from './route.js';

/** Lines never change, and `render` skips a view that it has drawn before. @type {WeakMap<LogLine, View>} */
const views = new WeakMap();

/**
 * @param {State} state
 * @param {Overview} overview
 */
export function containerPage(state, overview) {
  const { name, task } = state.route;
  const container = overview.Tasks.find(({ Id }) => Id === task);
  return [heading(container?.Name ?? task, `A standalone container on ${name}`), logCard(state)];
}

/** @param {State} state */
export function logCard({ route, log, tasks }) {
  const isOfTask = route.page === 'service' && route.task !== '';
  const task = tasks.value?.find(({ Id }) => Id === route.task);
  const found = log.lines.filter(({ Task, Text }) => matches(route.search, Task, Text));
  const lines = found.length > 0 ? found.map(line) : note(route.search ? 'No line has this text.' : 'No lines.');
  const search = h('input.search', {
    type: 'search',
    placeholder: 'Search these lines',
    'aria-label': 'Search these lines',
    value: route.search,
    oninput: (event) => amend({ search: event.target.value }),
  });
  return h(
    'section.card',
    { key: 'logs' },
    h(
      'h2',
      {},
      isOfTask ? `Logs of ${task?.Name ?? route.task}` : 'Logs',
      isOfTask && link({ ...route, task: '' }, 'Show all tasks'),
      search,
      badge(logStatus(log)),
    ),
    log.trouble && note(log.trouble),
    h('div.log', { key: route.task, role: 'region', 'aria-label': 'Log lines', tabindex: 0 }, lines),
  );
}

/**
 * @param {Log} log
 * @returns {Status}
 */
function logStatus({ hasEnded, trouble }) {
  if (hasEnded) return { tone: 'idle', text: 'ended' };
  return trouble ? { tone: 'warn', text: 'incomplete' } : { tone: 'good', text: 'following' };
}

/** @param {Keyed<LogLine>} entry */
function line(entry) {
  const view =
    views.get(entry) ??
    h(
      'div',
      { key: entry.key, class: entry.Stderr && 'stderr' },
      h('time', {}, clock(entry.TimeMs)),
      h('span.source', { title: `${entry.Task} on ${entry.Host}`, style: colour(entry.Task) }, entry.Task),
      h('samp', { title: entry.Stderr && 'standard error' }, entry.Text),
    );
  views.set(entry, view);
  return view;
}
