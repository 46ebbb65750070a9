// The client of the admin API.
//
// The token is kept only in open tabs and is sent as a header, never as a cookie, so another site cannot make the browser
// use it. Without tokens, the node rejects another site's requests by their Origin and Host headers.

export const ROOT = new URL('../', import.meta.url);
// A proxy can serve the consoles of several nodes under one origin.
const SESSION = `ankusa.session ${ROOT.pathname}`;
const SIGN_OUT = `ankusa.sign-out ${ROOT.pathname}`;
/** Time after which a GET fails, so that a hung node does not leave old data on the page. */
const READ_TIMEOUT_MS = 30_000;

/** A session records the last sign-out before it. A later one ends it, even in a tab that was suspended or on another site then. */
export const token = {
  /** @returns {string | null} */
  get() {
    const session = JSON.parse(sessionStorage.getItem(SESSION) ?? 'null');
    if (session && session.lastSignOut === localStorage.getItem(SIGN_OUT)) return session.value;
    token.clear();
    return null;
  },
  set: (/** @type {string} */ value) => sessionStorage.setItem(SESSION, JSON.stringify({ value, lastSignOut: localStorage.getItem(SIGN_OUT) })),
  clear: () => sessionStorage.removeItem(SESSION),
};

/** Ends the session of every tab. */
export function signOut() {
  localStorage.setItem(SIGN_OUT, String(Math.random()));
  location.reload();
}

const tabs = new BroadcastChannel(SESSION);

/** Sends this tab's session to the others. @param {boolean} isNew after a sign-in, it replaces theirs */
export const sendSession = (isNew) => token.get() && tabs.postMessage({ session: sessionStorage.getItem(SESSION), isNew });

/** Shares the session among the open tabs, and requests theirs if this tab has none. @param {() => void} onReceived */
export function shareSession(onReceived) {
  tabs.onmessage = ({ data: { session, isNew } }) => {
    if (!session) sendSession(false);
    else if (isNew || !token.get()) {
      sessionStorage.setItem(SESSION, session);
      onReceived();
    }
  };
  if (!token.get()) tabs.postMessage({});
  addEventListener('storage', ({ key }) => key === SIGN_OUT && location.reload());
}

let clockOffsetMs = 0;

/** The time on the node, to about a second. */
export const nodeNow = () => Date.now() + clockOffsetMs;

/** An error response. `status` is 0 if there was no response. */
export class ApiError extends Error {
  /** @param {number} status @param {Record<string, string>} body */
  constructor(status, body) {
    super(body.message ?? body.error ?? `HTTP ${status}`);
    this.status = status;
    this.body = body;
  }
}

/** Encodes the values that are set. @param {Query} query */
export function search(query) {
  const pairs = Object.entries(query).filter(([, value]) => (value ?? '') !== '');
  return pairs.length ? `?${new URLSearchParams(pairs.map(([name, value]) => [name, String(value)]))}` : '';
}

/**
 * Sends a request, and throws an `ApiError` unless it succeeds. A 401 also emits `unauthorized` on the window.
 * @param {string} method @param {string} path @param {Query} query @param {RequestInit} init
 */
export async function send(method, path, query = {}, init = {}) {
  const headers = new Headers(init.headers);
  if (init.body) headers.set('content-type', 'application/json');
  const sent = token.get();
  if (sent) headers.set('authorization', `Bearer ${sent}`);
  const signal = method === 'GET' ? AbortSignal.timeout(READ_TIMEOUT_MS) : null;
  const response = await fetch(new URL(path + search(query), ROOT), { method, signal, cache: 'no-store', ...init, headers })
    .catch(() => Promise.reject(new ApiError(0, { method })));
  clockOffsetMs = Date.parse(response.headers.get('date') ?? '') - Date.now() || 0;
  // A node that is not ready still describes its state.
  if (response.ok || (path === 'ready' && response.status === 503)) return response;
  if (response.status === 401 && sent === token.get()) dispatchEvent(new Event('unauthorized'));
  throw new ApiError(response.status, await response.json().catch(() => ({})));
}

/**
 * @template {string} Path @param {Path} path @param {Query} [query]
 * @param {AbortSignal} [signal] ends a slow request, which occupies one of the browser's six connections to the node
 * @returns {Promise<Api.Response<`GET ${Path}`>>}
 */
export const get = async (path, query, signal) =>
  (await send('GET', path, query, signal && { signal: AbortSignal.any([signal, AbortSignal.timeout(READ_TIMEOUT_MS)]) })).json();

/** The configuration is a free-form document to the API. */
export const getConfig = async () => /** @type {KnownKeys} */ (/** @type {unknown} */ (await get('v1/config')));

/**
 * @template {string} Method @template {string} Path
 * @param {Method} method @param {Path} path @param {Query} [query] @param {object} [body]
 * @returns {Promise<Api.Response<`${Method} ${Path}`>>}
 */
export const change = async (method, path, query, body) => (await send(method, path, query, { body: JSON.stringify(body) })).json();

/**
 * Sends a POST that the browser completes even if the tab closes.
 * @template {string} Path @param {Path} path @param {Query} query @param {object} [body]
 * @returns {Promise<Api.Response<`POST ${Path}`>>}
 */
export const submit = async (path, query, body) => (await send('POST', path, query, { body: JSON.stringify(body), keepalive: true })).json();

/**
 * Reads up to `limit` rows of a listing, whose pages can be short or empty before the end.
 * @template {string} Path @template {keyof Api.Response<`GET ${Path}`>} Key
 * @param {Path} path @param {Key} key @param {Query} query @param {number} limit
 * @returns {Promise<{rows: Api.Response<`GET ${Path}`>[Key], more: boolean}>}
 */
export async function list(path, key, query, limit) {
  const rows = /** @type {any} */ ([]);
  let cursor = null;
  do {
    /** @type {any} */
    const page = await get(path, { ...query, cursor, limit: Math.min(limit - rows.length, 1000) });
    rows.push(...page[key]);
    cursor = page.next_cursor;
  } while (cursor && rows.length < limit);
  return { rows, more: Boolean(cursor) };
}

/** Resolves after `ms`, or when `signal` aborts. @param {number} ms @param {AbortSignal} [signal] @returns {Promise<void>} */
export function sleep(ms, signal) {
  return new Promise((resolve) => {
    const wake = () => {
      signal?.removeEventListener('abort', wake);
      resolve();
    };
    signal?.addEventListener('abort', wake);
    setTimeout(wake, signal?.aborted ? 0 : ms);
  });
}
