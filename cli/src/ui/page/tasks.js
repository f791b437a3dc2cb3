// The tasks of a service or a host, ended ones too, each with the reason for its state.

import { h } from './dom.js';
import { compareNames, duration } from './format.js';
import { matches, taskStatus } from './model.js';
import { badge, card, hostLink, link, note, table } from './parts.js';

/**
 * @param {State} state
 * @param {Overview} overview
 */
export function tasksCard({ route, tasks }, overview) {
  const found = tasks.value
    ?.filter((task) => matches(route.filter, task.Name, task.Host, task.State, task.Message, ...task.Addresses))
    .sort((a, b) => compareNames(a.Name, b.Name) || b.SinceMs - a.SinceMs);
  const rows =
    found &&
    table(found, (task) => task.Id, {
      Task: (task) => h('b', {}, task.Name),
      Host: (task) => hostLink(overview, task.Host),
      State: (task) => badge(taskStatus(task)),
      Since: (task) => task.SinceMs > 0 && duration(overview.TimeMs - task.SinceMs),
      Reason: (task) => task.Message,
      Addresses: (task) => task.Addresses.length > 0 && h('code', {}, task.Addresses.join(' ')),
      Open: actions,
    });
  return card('Tasks', tasks.error ? note(tasks.error) : !rows && note('Loading…'), h('div.bounded', {}, rows));
}

/** @param {Task} task */
function actions({ Id, Name, Service, Host, State }) {
  const logs = Service ? { page: 'service', name: Service, task: Id } : { page: 'container', name: Host, task: Id };
  const canSend = State === 'running' || State === 'unhealthy';
  return Host && h('span.actions', {}, link(logs, 'Logs'), canSend && link({ page: 'map', from: Name }, 'Trace'));
}
