// The tasks of a service or a host, each with the reason for its state. Those that have ended are folded.

import { h } from './dom.js';
import { compareNames, count, duration } from './format.js';
import { hasEnded, matches, taskStatus } from './model.js';
import { badge, card, hostLink, link, note, table } from './parts.js';
import { figure } from './usage.js';

/**
 * @param {State} state
 * @param {Overview} overview
 */
export function tasksCard({ route, tasks, usage }, overview) {
  if (!tasks.value) return card('Tasks', note(tasks.error ?? 'Loading…'));
  const found = tasks.value
    .filter((task) => matches(route.filter, task.Name, task.Host, task.State, task.Message, ...task.Addresses))
    .sort((a, b) => compareNames(a.Name, b.Name) || b.SinceMs - a.SinceMs);
  const live = found.filter((task) => !hasEnded(task));
  const ended = found.filter(hasEnded).sort((a, b) => b.SinceMs - a.SinceMs);

  /** @type {Record<string, (task: Task) => Child>} */
  const first = {
    Task: (task) => h('b', {}, task.Name),
    Host: (task) => hostLink(overview, task.Host),
    State: (task) => badge(taskStatus(task)),
    Since: (task) => task.SinceMs > 0 && duration(overview.TimeMs - task.SinceMs),
  };
  const used = (/** @type {import('./usage.js').Metric} */ metric) => (/** @type {Task} */ task) =>
    task.State === 'running' && figure(usage.value, task.Name, metric);
  const reason = { Reason: (/** @type {Task} */ task) => task.Message };
  const rows = table(live, (task) => task.Id, {
    ...first,
    CPU: used('cpu'),
    Memory: used('memory'),
    'Disk I/O': used('io'),
    ...(live.some((task) => task.Message) ? reason : {}),
    Addresses: (task) => task.Addresses.length > 0 && h('code', {}, task.Addresses.join(' ')),
    Open: actions,
  });
  const history = h(
    'details.history',
    {},
    h('summary', {}, count(ended.length, 'earlier task')),
    h(
      'div.bounded',
      {},
      table(ended, (task) => task.Id, { ...first, ...reason, Open: actions }),
    ),
  );
  return card('Tasks', tasks.error && note(tasks.error), h('div.bounded', {}, rows), ended.length > 0 && history);
}

/** @param {Task} task */
function actions({ Id, Name, Service, Host, State }) {
  const logs = Service ? { page: 'service', name: Service, task: Id } : { page: 'container', name: Host, task: Id };
  const canSend = State === 'running' || State === 'unhealthy';
  return Host && h('span.actions', {}, link(logs, 'Logs'), canSend && link({ page: 'map', from: Name }, 'Trace'));
}
