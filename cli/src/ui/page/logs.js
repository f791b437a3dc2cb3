// The logs of a service, a task or a standalone container.

import { h } from './dom.js';
import { clock } from './format.js';
import { badge, heading, link, note } from './parts.js';
import { openLog } from './store.js';

/** Colours and cursor movements of a terminal (ECMA-48, 5.4), which would show as noise. */
// biome-ignore lint/suspicious/noControlCharactersInRegex: these sequences begin with one
const CONTROL_SEQUENCE = /\x1b\[[0-?]*[ -/]*[@-~]/g;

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
  const lines = log.lines.length > 0 ? log.lines.map(line) : note('No lines.');
  return h(
    'section.card',
    { key: 'logs' },
    h(
      'h2',
      {},
      isOfTask ? `Logs of ${task?.Name ?? route.task}` : 'Logs',
      isOfTask && link({ ...route, task: '' }, 'Show all tasks'),
      log.hasEnded && h('button.plain', { onclick: openLog }, 'Follow again'),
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
      h('span.source', { title: `${entry.Task} on ${entry.Host}` }, entry.Task),
      h('samp', { title: entry.Stderr && 'standard error' }, entry.Text.replace(CONTROL_SEQUENCE, '')),
    );
  views.set(entry, view);
  return view;
}
