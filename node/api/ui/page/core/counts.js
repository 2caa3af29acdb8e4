/** Client of `/api/counts`, with which home, the map and a service's page begin. The node answers from summaries over any range. */

/** @import { Window } from './url_state.js' */
import { fetchJson } from './api_client.js';
import { stepOf } from './metrics.js';

/** @typedef {{ count: number, failed: number }} Share */
/** @typedef {Share & Record<'p50' | 'p95' | 'p99' | 'p9999', number> & { counts: number[] }} Numbers Percentiles are in seconds. */
/** @typedef {Numbers & { failures: number[] } & Record<'p50s' | 'p95s' | 'p99s', (number | null)[]>} Curves */
/** @typedef {{ type: string, peer: string, system?: string }} Peer */
/**
 * @typedef {Numbers & Peer & Record<'service' | 'namespace' | 'operation' | 'pod' | 'release', string> &
 *   { isIncoming: boolean, unanswered?: Peer & { failed: number } }} Row Has only the labels of its kind.
 */
/**
 * @typedef {object} Counts
 * @property {number} start Unix seconds. The node may widen the range and the step.
 * @property {number} end
 * @property {number} step
 * @property {Row[]} rows The busiest first
 * @property {Curves | null} all By service: all requests together
 * @property {Curves | null} roots By service: those that began a trace
 * @property {(Share & { service: string })[]} callers By call: the outgoing calls of each service
 * @property {{ service: string, queue: string }[]} linking By call: the consumers that have links
 * @property {string[]} environments
 * @property {string} lack
 */

/**
 * @param {'service' | 'operation' | 'pod' | 'call'} by
 * @param {Window} range
 * @param {{ steps?: number, service?: string, q?: string, env?: string }} [options] `steps`: the most; one by default
 * @returns {Promise<Counts>}
 */
export const loadCounts = (by, { params, seconds }, { steps, ...rest } = {}) =>
  fetchJson('/api/counts', { by, ...rest, ...params, step: steps && `${stepOf(seconds, steps)}s` });

/** A screen's scans would compete with its counts for the node, so they wait for them up to this time. */
export const PATIENCE_MS = 1500;

/** The steps of a chart. Fewer keep a short window from being mostly noise. @param {Window} range */
export const stepsIn = ({ seconds }) => (seconds < 3600 ? 40 : seconds < 86400 ? 72 : 180);

/** The ends of the steps, in Unix milliseconds. @param {Counts} counts @param {unknown[]} points */
export const endsOf = ({ start, end, step }, points) => points.map((_, at) => Math.min(end, start + (at + 1) * step) * 1000);

/** Counts per second. A shorter last step includes the one before, since a few seconds tell no rate. @param {Counts} counts @param {number[]} points */
export const ratesOf = ({ start, end, step }, points) =>
  points.map((count, at) => {
    const seconds = Math.min(step, end - start - at * step);
    return seconds < 0.99 * step && at > 0 ? (count + points[at - 1]) / (seconds + step) : count / seconds;
  });

/** @param {Share[]} shares @returns {Share} */
export const together = (shares) =>
  shares.reduce((a, b) => ({ count: a.count + b.count, failed: a.failed + b.failed }), { count: 0, failed: 0 });

/** A window with requests in its first five minutes is not fitted. */
const FILLED_SECONDS = 300;

/**
 * The counts by service for charts, and their range.
 * @param {Window} window
 * @param {string | undefined} service
 * @param {boolean} mayFit Leaves out the empty time before the first request. The end stays at the present, so that an outage is visible.
 */
export async function loadServices(window, service, mayFit) {
  /** @param {Window} range */
  const load = async (range) => ({ range, counts: await loadCounts('service', range, { service, steps: stepsIn(range) }) });
  /** @param {Counts} counts */
  const firstIn = ({ start, step, all }) => start + step * Math.max(0, all?.counts.findIndex(Boolean) ?? 0);
  /** @param {number} from @param {number} to @returns {Window} */
  const between = (from, to) => ({
    params: { start: Math.floor(from), end: Math.ceil(to) },
    seconds: Math.ceil(to) - Math.floor(from),
    isLive: false,
  });
  const whole = await load(window);
  const { start, end, lack } = whole.counts;
  if (!mayFit || lack || firstIn(whole.counts) - start < FILLED_SECONDS) return whole;
  const fit = await load(between(firstIn(whole.counts), end));
  // Its steps are finer, and may show more empty time.
  return firstIn(fit.counts) > fit.counts.start ? load(between(firstIn(fit.counts), end)) : fit;
}
