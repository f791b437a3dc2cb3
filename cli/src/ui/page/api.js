// The calls to `shoal ui`. Addresses are relative, because the page's own address contains the token.

const NO_SERVER = 'shoal ui does not answer. If it has ended, start it again and open its new link.';

const RECONNECT_MS = 1000;

/** The page's one lasting connection. @type {WebSocket | undefined} */
let socket;
/** The log that the page shows, and a number that tells its messages from those of an earlier one. */
let wish = { number: 0 };

/**
 * Follows the cluster for as long as the page is open. After each `open`, the events and the log start over.
 * @param {object} on
 * @param {() => void} on.open
 * @param {(settings: {MayWrite: boolean}) => void} on.settings
 * @param {(overview: Overview) => void} on.overview
 * @param {(batch: {Events: ClusterEvent[], Omitted: number}) => void} on.events
 * @param {(news: LogNews) => void} on.log
 * @param {(message: string) => void} on.trouble
 */
export function followCluster(on) {
  socket = new WebSocket('api/live');
  socket.addEventListener('open', () => {
    on.open();
    sendWish();
  });
  socket.addEventListener('message', (event) => {
    /** @type {[keyof typeof on, any]} */
    const [kind, data] = JSON.parse(event.data);
    if (kind !== 'log' || data.Number === wish.number) on[kind](data);
  });
  socket.addEventListener('close', () => {
    on.trouble(NO_SERVER);
    setTimeout(() => followCluster(on), RECONNECT_MS);
  });
}

/**
 * Follows these logs in place of the last ones, from their last lines on.
 * @param {Record<string, string> | undefined} query
 */
export function followLogs(query) {
  wish = { ...query, number: wish.number + 1 };
  sendWish();
}

function sendWish() {
  if (socket?.readyState === WebSocket.OPEN) socket.send(JSON.stringify(Object.keys(wish).length > 1 ? wish : null));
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
 * @param {string} method
 * @param {string} url
 */
async function request(method, url) {
  try {
    const response = await fetch(url, { method });
    const body = await response.json();
    return response.ok ? { value: body } : { error: String(body.Message), isGone: response.status === 404 };
  } catch {
    return { error: NO_SERVER };
  }
}
