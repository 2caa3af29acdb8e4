/**
 * Requests to the node: tenant, token, clusters and environment are added, requests to a busy node are retried, and a failure is thrown as an
 * `ApiError` with the node's message. Only `/api/…` is requested, relative to the page, so that any prefix works.
 *
 * Requests and pauses belong to the screen that is open when they begin. Leaving the screen aborts them with an `AbortError`,
 * and the node cancels its queries.
 */

import { hasClusters, isLocalAnalysis, isMerged } from './clusters.js';
import { hasEnvironment, inEnvironment } from './environment.js';
import { parseJson } from './json.js';
import { afterPreviews, PREVIEWS } from './previews.js';
import { sessionToken } from './token.js';
import { read } from './url_state.js';

/** @typedef {'tenant' | 'token' | 'session'} Wanted The credential that a refused request lacks. */

/** The API's root service name for a trace without a root span. */
const ROOTLESS = '<root span not yet received>';

/** Whether the root of a listed trace is known. @param {string} [service] */
export const hasRoot = (service) => !!service && service !== ROOTLESS;

/** The duration of a trace that was searched with `nanos`. @param {{ durationMs?: number, spanSets?: { attributes?: import('../trace/spans.js').KeyValue[] }[] }} found */
export function traceSeconds({ durationMs = 0, spanSets = [] }) {
  const nanos = spanSets[0]?.attributes?.find(({ key }) => key === 'trace:durationNanos')?.value?.intValue;
  return nanos === undefined ? durationMs / 1000 : Number(nanos) / 1e9;
}

/** Total attempts of a request while the node is busy. */
const TRIES_MAX = 4;

/** The routes that take the environment as a parameter, and those whose query it narrows. */
const COUNTS = /^\/api\/(counts|errors)/;
const QUERIES = /^\/api\/(search|metrics|changes|compare|calltree|instrumentation)/;

/** The only route whose answers have users' integers as JSON numbers. The others send them as strings. */
const DIFF = '/api/v2/traces/diff';

let screen = new AbortController();

/** Aborts the requests and pauses of the current screen. */
export function endRequests() {
  screen.abort();
  screen = new AbortController();
}

/** Whether the page itself aborted the request. @param {unknown} error */
export const isAborted = (error) => error instanceof DOMException && error.name === 'AbortError';

/** Ignores a failure, but not the end of the screen: later requests would belong to the next one. @param {unknown} error */
export function rethrowAbort(error) {
  if (isAborted(error)) throw error;
}

export class ApiError extends Error {
  /**
   * @param {number} status 0: no answer
   * @param {string} message the node's message
   * @param {Wanted} [wants]
   */
  constructor(status, message, wants) {
    super(message);
    this.status = status;
    this.wants = wants;
    /** The column of a query error, from 1; 0 if unknown. */
    this.column = Number(/\bcol (\d+)/.exec(message)?.[1] ?? 0);
  }
}

/**
 * Fetches JSON from the node. `lack` and `codes` are added as the reasons for a partial answer, `cursor` for the next page,
 * and `stepSeconds` for a metrics query.
 * @param {string} path as in `/api/search`
 * @param {Record<string, string | number | undefined>} [params]
 * @param {unknown} [body] sent with POST: a file as it is, anything else as JSON
 * @param {(preview: any) => void} [onPreview] Gets the partial results of a search or metrics query, once a second
 * @returns {Promise<any>}
 */
export async function fetchJson(path, params = {}, body, onPreview) {
  const { signal } = screen;
  // Drops undefined parameters.
  const given = JSON.parse(JSON.stringify(params));
  const { tenant, env } = read();
  const clusters = hasClusters(read()) && read().clusters;
  if (clusters && isLocalAnalysis(path)) {
    throw new ApiError(400, 'This analysis covers one cluster. Choose this cluster in the header, or open the web UI of another.');
  }
  if (env && hasEnvironment(read())) {
    if (COUNTS.test(path) || (path === '/api/compare' && !given.q)) given.env ??= env;
    else if (QUERIES.test(path)) given.q = inEnvironment(given.q ?? '{ }', env);
  }
  const token = sessionToken();
  const isFile = body instanceof Blob;
  /** @type {any} */
  const headers = {
    // Without this header, a 401 opens the browser's password prompt instead of the UI's token form.
    'X-Requested-With': 'fetch',
    ...(body ? { 'Content-Type': isFile ? 'application/octet-stream' : 'application/json' } : {}),
    ...(onPreview && { Accept: `application/json, ${PREVIEWS}` }),
    ...(tenant && { 'X-Scope-OrgID': tenant }),
    ...(clusters && isMerged(path) && { 'X-Vivace-Clusters': clusters }),
    ...(token && { Authorization: `Bearer ${token}` }),
  };
  /** @type {RequestInit} */
  const request = {
    headers,
    signal,
    redirect: 'manual',
    cache: 'no-store',
    ...(body ? { method: 'POST', body: isFile ? body : JSON.stringify(body) } : {}),
  };
  /** @param {unknown} error @returns {never} */
  const unanswered = (error) => {
    throw signal.aborted ? error : new ApiError(0, 'The node does not answer.');
  };
  for (let tries = 1; ; tries += 1) {
    const sent = fetch(`.${path}?${new URLSearchParams(given)}`, request);
    const response = await sent.then((first) => afterPreviews(first, onPreview)).catch(unanswered);
    const text = (await response.text().catch(unanswered)).trim();
    if (response.ok) return answerOf(text, response, path === DIFF ? parseJson : JSON.parse);
    if (![429, 503].includes(response.status) || tries === TRIES_MAX) throw refusal(text, response);
    await pause(1000 * (Number(response.headers.get('Retry-After')) || 1));
  }
}

/** A whole trace, with the role, the failure and the critical path of each span. @param {string} id */
export const fetchTrace = (id) => fetchJson(`/api/v2/traces/${encodeURIComponent(id)}`, { classify: 'true' });

/** @param {string} text @param {Response} response @param {(text: string) => any} parse */
function answerOf(text, { headers, status }, parse) {
  try {
    const answer = parse(text);
    const lack = (answer.status === 'PARTIAL' && answer.message) || (headers.get('X-Vivace-Partial') ?? '');
    return Object.assign(answer, {
      lack,
      codes: headers.get('X-Vivace-Partial-Code')?.split(', ') ?? [],
      advice: headers.get('X-Vivace-Advice'),
      stepSeconds: Number(headers.get('X-Vivace-Step')),
      cursor: headers.get('X-Vivace-Cursor'),
    });
  } catch {
    // The body is not JSON, typically because a proxy returned its login page.
    throw new ApiError(status, 'This answer is not from the node: a proxy in front of it has answered.', 'session');
  }
}

/** @param {string} text @param {Response} response */
function refusal(text, { type, status, statusText, headers }) {
  const isTenant = /^credential is (for several|not for that) tenant/.test(text);
  if (isTenant || (status === 401 && text.includes('org id'))) return new ApiError(status, text, 'tenant');
  if (/^bearer/i.test(headers.get('WWW-Authenticate') ?? '')) return new ApiError(status, text, 'token');
  if (status === 401 || type === 'opaqueredirect') return new ApiError(status, 'Your session has ended.', 'session');
  const isPlain = headers.get('Content-Type')?.startsWith('text/plain');
  return new ApiError(status, isPlain && text ? text : `The answer was ${status} ${statusText}.`);
}

/** Waits, unless the screen is left meanwhile. @param {number} ms */
export async function pause(ms) {
  const { signal } = screen;
  await new Promise((resolve) => setTimeout(resolve, ms));
  signal.throwIfAborted();
}
