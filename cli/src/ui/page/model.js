// What the overview means: how each object is doing, and which objects a filter selects. All functions are pure.

import { compareNames, count, number } from './format.js';

/**
 * Each tone means the same for every object: it does not work; it works, with a warning; it is changing; it works; it
 * is not meant to run.
 * @type {Tone[]}
 */
export const TONES = ['bad', 'warn', 'busy', 'good', 'idle'];

const FRESH_MS = 10000;

/** A state that is not listed is on its way to `running`. @type {Record<string, Tone | undefined>} */
const TASK_TONES = {
  running: 'good',
  unknown: 'bad',
  unhealthy: 'bad',
  failed: 'bad',
  rejected: 'bad',
  orphaned: 'idle',
  complete: 'idle',
  shutdown: 'idle',
  exited: 'idle',
};

/**
 * Gives each host and service its worst finding, so that none with a finding looks healthy.
 * @param {Overview} overview
 * @returns {Overview}
 */
export function withFindings(overview) {
  // The name of a task is that of its service, a dot and its slot.
  const subject = (/** @type {Finding} */ finding) => finding.Object.split('.')[0] || `node:${finding.Host}`;
  // A host that only does not reach a broken one is not broken itself.
  const own = overview.Findings.filter(({ Code, Cause }) => !(Cause && Code.startsWith('Path')));
  const about = groupBy(own, subject);
  return {
    ...overview,
    Hosts: overview.Hosts.map((host) => ({ ...host, finding: about.get(`node:${host.Name}`)?.[0] })),
    Services: overview.Services.map((service) => ({ ...service, finding: about.get(service.Name)?.[0] })),
  };
}

/**
 * Each cause with its effects. An effect whose cause is not among the findings stands by itself.
 * @param {Finding[]} findings
 */
export function byCause(findings) {
  const listed = new Set(findings.map(({ Id }) => Id));
  const effects = groupBy(findings, ({ Cause }) => (listed.has(Cause) ? Cause : ''));
  return (effects.get('') ?? []).map((cause) => ({ cause, effects: effects.get(cause.Id) ?? [] }));
}

/**
 * @param {Finding} finding
 * @returns {Tone}
 */
export function findingTone({ Severity }) {
  return Severity === 'error' ? 'bad' : 'warn';
}

/** @param {Task} task */
export function hasEnded({ State }) {
  return ['complete', 'shutdown', 'failed', 'rejected', 'orphaned', 'exited'].includes(State);
}

/**
 * @param {Path} path
 * @returns {Status}
 */
export function pathStatus({ Code }) {
  if (!Code) return { tone: 'good', text: 'passed' };
  return { tone: Code === 'PathLossy' ? 'warn' : 'bad', text: Code };
}

/**
 * @param {Task} task
 * @returns {Status}
 */
export function taskStatus(task) {
  return { tone: TASK_TONES[task.State] ?? 'busy', text: task.State };
}

/**
 * @param {Host} host
 * @returns {Status}
 */
export function hostStatus(host) {
  if (host.State !== 'ready') return { tone: host.State === 'down' ? 'bad' : 'busy', text: host.State };
  if (host.finding) return { tone: findingTone(host.finding), text: host.finding.Code };
  if (host.PathsFailed > 0) return { tone: 'warn', text: count(host.PathsFailed, 'failed probe') };
  if (host.Availability !== 'active') return { tone: 'idle', text: host.Availability };
  return { tone: 'good', text: 'ready' };
}

/**
 * @param {Service} service
 * @returns {Status}
 */
export function serviceStatus({ Mode, Running, Wanted, Completed, Update, finding }) {
  const text = Mode === 'job' ? `${number(Completed)} done` : `${number(Running)}/${number(Wanted)}`;
  if (finding) return { tone: findingTone(finding), text };
  if (Mode === 'job') return { tone: Running > 0 ? 'busy' : 'idle', text };
  const isUpdating = Update === 'updating' || Update === 'rollback_started';
  if (isUpdating || Running + Completed < Wanted) return { tone: 'busy', text };
  return { tone: Completed >= Wanted ? 'idle' : 'good', text };
}

/**
 * @param {{PathsPassed: number, PathsFailed: number}} probed A host or a network.
 * @returns {Status}
 */
export function probeStatus({ PathsPassed, PathsFailed }) {
  if (PathsFailed > 0) {
    return { tone: 'bad', text: `${number(PathsFailed)} of ${count(PathsPassed + PathsFailed, 'probe')} failed` };
  }
  if (PathsPassed > 0) return { tone: 'good', text: `${count(PathsPassed, 'probe')} passed` };
  return { tone: 'idle', text: 'not probed' };
}

/**
 * @param {Overview} overview
 * @returns {Status}
 */
export function clusterStatus({ HasQuorum, Findings, AllFindings }) {
  if (!HasQuorum) return { tone: 'bad', text: 'No quorum' };
  if (AllFindings === 0) return { tone: 'good', text: 'No findings' };
  const hasError = Findings.some((finding) => finding.Severity === 'error');
  const causes = AllFindings - Findings.filter(({ Cause }) => Cause).length;
  return { tone: hasError ? 'bad' : 'warn', text: count(causes, 'finding') };
}

/**
 * Whether a result that only the user can renew is too old to count as good.
 * @param {number | undefined} timeMs
 * @param {number} nowMs
 */
export function isOld(timeMs, nowMs) {
  return timeMs !== undefined && nowMs - timeMs > FRESH_MS;
}

/**
 * Whether any of the texts contains the filter.
 * @param {string} filter
 * @param {...string} texts
 */
export function matches(filter, ...texts) {
  const wanted = filter.trim().toLowerCase();
  return texts.some((text) => text.toLowerCase().includes(wanted));
}

/**
 * The hosts that match, managers first. Their order does not depend on who leads.
 * @param {Host[]} hosts
 * @param {string} filter
 */
export function selectHosts(hosts, filter) {
  return hosts
    .filter((host) => matches(filter, host.Name, host.Address, host.Role, host.State, host.Availability))
    .sort((a, b) => Number(a.Role === 'worker') - Number(b.Role === 'worker') || compareNames(a.Name, b.Name));
}

/**
 * The services that match, by stack. Those without a stack come last.
 * @param {Service[]} services
 * @param {string} filter
 */
export function selectServices(services, filter) {
  return services
    .filter((service) => matches(filter, service.Name, service.Stack, service.Image, ...service.Networks))
    .sort(
      (a, b) => Number(!a.Stack) - Number(!b.Stack) || compareNames(a.Stack, b.Stack) || compareNames(a.Name, b.Name),
    );
}

/**
 * The part of the cluster that the map shows: what matches the filter, the hosts of its tasks, and their services.
 * @param {Overview} overview
 * @param {string} filter
 */
export function selectMap({ Hosts, Services, Tasks }, filter) {
  const hosts = new Set(selectHosts(Hosts, filter).map((host) => host.Name));
  const services = new Set(selectServices(Services, filter).map((service) => service.Name));
  const tasks = Tasks.filter(
    (task) => hosts.has(task.Host) || services.has(task.Service) || matches(filter, task.Name, ...task.Networks),
  );
  for (const task of tasks) {
    hosts.add(task.Host);
    services.add(task.Service);
  }
  return {
    hosts: selectHosts(Hosts, '').filter((host) => hosts.has(host.Name)),
    services: selectServices(Services, '').filter((service) => services.has(service.Name)),
    tasks: tasks.sort((a, b) => compareNames(a.Name, b.Name)),
  };
}

/**
 * @template T
 * @param {T[]} items
 * @param {(item: T) => string} keyOf
 */
export function groupBy(items, keyOf) {
  /** @type {Map<string, T[]>} */
  const groups = new Map();
  for (const item of items) {
    const key = keyOf(item);
    if (!groups.get(key)?.push(item)) groups.set(key, [item]);
  }
  return groups;
}

/**
 * @template T
 * @param {T[]} items
 * @param {(item: T) => Status} statusOf
 */
export function worstFirst(items, statusOf) {
  const groups = groupBy(items, (item) => statusOf(item).tone);
  return TONES.flatMap((tone) => groups.get(tone) ?? []);
}
