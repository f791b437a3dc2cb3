// The calls to `shoal ui`. Addresses are relative, because the page's own address contains the token.

const NO_SERVER = 'shoal ui does not answer. If it has ended, start it again and open its new link.';

/**
 * Follows the cluster for as long as the page is open. After each `open`, the events start over.
 * @param {object} on
 * @param {() => void} on.open
 * @param {(mayWrite: boolean) => void} on.settings
 * @param {(overview: Overview) => void} on.overview
 * @param {(events: ClusterEvent[]) => void} on.events
 * @param {(message: string) => void} on.trouble
 */
export function followCluster(on) {
  const source = listen('api/live', on);
  source.addEventListener('settings', (event) => on.settings(JSON.parse(event.data).MayWrite));
  source.addEventListener('overview', (event) => on.overview(JSON.parse(event.data)));
  source.addEventListener('events', (event) => on.events(JSON.parse(event.data)));
}

/**
 * Follows logs until they end, or until the returned function is called. After each `open`, the lines start over.
 * @param {Record<string, string>} query
 * @param {object} on
 * @param {() => void} on.open
 * @param {(line: LogLine) => void} on.line
 * @param {(message: string) => void} on.trouble
 * @param {() => void} on.end
 */
export function followLogs(query, on) {
  const source = listen(`api/logs?${new URLSearchParams(query)}`, on);
  source.addEventListener('line', (event) => on.line(JSON.parse(event.data)));
  source.addEventListener('end', () => {
    source.close();
    on.end();
  });
  return () => source.close();
}

/**
 * @param {Record<string, string>} query
 * @returns {Promise<Answer<Task[]>>}
 */
export function listTasks(query) {
  return request('GET', `api/tasks?${new URLSearchParams(query)}`);
}

/**
 * @param {Record<string, string>} query
 * @returns {Promise<Answer<Usage>>}
 */
export function getUsage(query) {
  return request('GET', `api/usage?${new URLSearchParams(query)}`);
}

/**
 * @param {Record<string, string>} query
 * @returns {Promise<Answer<ServiceDetails>>}
 */
export function getService(query) {
  return request('GET', `api/service?${new URLSearchParams(query)}`);
}

/** @returns {Promise<Answer<PoolRow[]>>} */
export function listPools() {
  return request('GET', 'api/pools');
}

/**
 * @param {string} network
 * @returns {Promise<Answer<Addresses>>}
 */
export function listAddresses(network) {
  return request('GET', `api/addresses?${new URLSearchParams({ network })}`);
}

/**
 * Makes hosts compare their kernels with what a network needs.
 * @param {string} network
 * @param {string} node One host. If it is empty, the network's first 64 hosts are checked.
 * @returns {Promise<Answer<HostChecks>>}
 */
export function checkHosts(network, node) {
  return request('GET', `api/network-hosts?${new URLSearchParams(node ? { network, node } : { network })}`);
}

/**
 * Asks what a change would do.
 * @param {Record<string, string>} query
 * @returns {Promise<Answer<Plan>>}
 */
export function plan(query) {
  return request('GET', `api/plan?${new URLSearchParams(query)}`);
}

/**
 * @param {Record<string, string>} query
 * @returns {Promise<Answer<string[]>>}
 */
export function change(query) {
  return request('POST', `api/change?${new URLSearchParams(query)}`);
}

/**
 * @param {string} from
 * @param {string} to
 * @returns {Promise<Answer<Trace>>}
 */
export function trace(from, to) {
  return request('POST', `api/trace?${new URLSearchParams({ from, to })}`);
}

/**
 * @param {string} url
 * @param {{open: () => void, trouble: (message: string) => void}} on
 */
function listen(url, on) {
  const source = new EventSource(url);
  source.addEventListener('open', on.open);
  source.addEventListener('trouble', (event) => on.trouble(JSON.parse(event.data).Message));
  source.addEventListener('error', () => on.trouble(NO_SERVER));
  return source;
}

/**
 * @param {string} method
 * @param {string} url
 */
async function request(method, url) {
  try {
    const response = await fetch(url, { method });
    const body = await response.json();
    return response.ok ? { value: body } : { error: String(body.Message) };
  } catch {
    return { error: NO_SERVER };
  }
}
