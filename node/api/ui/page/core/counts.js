/** Client of `/api/counts`, with which home, the map and a service's page begin. The node answers from summaries over any range. */

/** @import { Scope } from './scope.js' */
/** @import { Window } from './url_state.js' */
import { fetchJson, rethrowAbort } from './api_client.js';
import { stepOf } from './metrics.js';

/** @typedef {{ start: number, end: number, step: number }} Steps */
/** @typedef {{ count: number, failed: number }} Share */
/** @typedef {Share & Record<'p50' | 'p95' | 'p99' | 'p9999', number> & { counts: number[] }} Numbers Percentiles are in seconds. */
/** @typedef {Numbers & { failures: number[], filter: string } & Record<'p50s' | 'p95s' | 'p99s', (number | null)[]>} Curves */
/** @typedef {{ type: string, peer: string, system?: string }} Peer */
/**
 * @typedef {Numbers & Peer & Record<'service' | 'namespace' | 'operation' | 'pod' | 'release', string> &
 *   { peerNamespace?: string, filter: string, query?: string, podFilter: string, releaseFilter?: string }} Row
 *   Has only the labels of its kind. The node writes the filters, because only it knows which spans it has counted.
 */
/**
 * @typedef {object} Counts
 * @property {number} start Unix seconds. The node may widen the range and the step.
 * @property {number} end
 * @property {number} step
 * @property {Row[]} rows The busiest first
 * @property {Curves | null} all By service, of one operation or of one peer: all rows together
 * @property {Curves | null} roots By service: those that no other request has caused
 * @property {(Share & { service: string, namespace: string, filter: string })[]} callers By call: the outgoing calls of each service
 * @property {Share & { filter: string }} allCallers By call: those of all services
 * @property {{ service: string, queue: string }[]} linking By call: the consumers that have links
 * @property {string[]} environments
 * @property {boolean} [fewSpans] The range has so few spans that any scan is cheap
 * @property {{ start: number, end: number }} [quickScan] The newest part of a range that has too many spans for a scan
 * @property {string} lack
 * @property {string[]} codes Of the reasons in `lack`
 * @property {Scope} scope With the range that was counted
 */

/**
 * Asks for counts or errors, and adds the scope of the answer.
 * @param {string} path
 * @param {Scope} scope
 * @param {Record<string, string | number | undefined>} params
 * @param {number} [step] Seconds
 */
export async function fetchCounted(path, scope, params, step) {
  const answer = await fetchJson(path, { ...scope.only, env: scope.state.env, ...params, ...countedTime(scope.window, step) });
  return Object.assign(answer, { scope: scope.countedIn(answer) });
}

/**
 * @param {'service' | 'operation' | 'pod' | 'call'} by
 * @param {Scope} scope
 * @param {{ steps?: number, step?: number, q?: string, env?: string, rows?: 'false' }} [options]
 *   `steps`: the most; one by default. `step`: their seconds instead
 * @returns {Promise<Counts>}
 */
export function loadCounts(by, scope, { steps, step = steps && stepFor(scope.window, steps), ...rest } = {}) {
  const loading = fetchCounted('/api/counts', scope, { by, ...rest }, step);
  if (by === 'service' && !rest.rows) latest = { loading, isOfAll: scope.only.service === undefined && !rest.q && !scope.state.env, address: location.href };
  return loading;
}

/** Stored counts have steps of a minute. Only a window that is zoomed in to shorter steps than this is worth a scan. */
const SCANNED_STEP_SECONDS = 30;

/** The parameters for the time of counts or errors. Pure. @param {Window} range @param {number} [step] Seconds */
export const countedTime = ({ params }, step) => ({
  ...params,
  step: step && `${step}s`,
  prefer: step && step < SCANNED_STEP_SECONDS ? undefined : 'summaries',
});

/** @type {{ loading: Promise<Counts>, isOfAll: boolean, address: string } | undefined} */
let latest;

/** The counts of all services and environments, for the header. They are the screen's own, or else wait for those. @param {Scope} scope */
export async function headerCounts(scope) {
  const own = latest?.address === location.href ? latest : undefined;
  const counts = await own?.loading.catch(rethrowAbort);
  return (own?.isOfAll && counts) || loadCounts('service', scope, { env: '', rows: 'false' });
}

/** Steps of whole hours and three hours let the node read its rollups of hours and days. @param {number} seconds */
const cellOf = (seconds) => (seconds >= 3 * 86400 ? 10800 : seconds > 1.5 * 86400 ? 3600 : 0);

/** The seconds of at most this many steps. @param {Window} range @param {number} steps */
export const stepFor = ({ seconds }, steps) => Math.max(stepOf(seconds, steps), cellOf(seconds));

/** The steps of a chart. Fewer keep a short window from being mostly noise. @param {Window} range */
export const stepsIn = ({ seconds }) => (seconds < 3600 ? 40 : seconds < 15 * 86400 ? 72 : 180);

/**
 * The steps of a curve in a table. The node counts whole steps, so those of the charts give the same range. From a day on, hours are
 * cheaper to read.
 * @param {Window} range
 */
export const rowStepsIn = (range) => (range.seconds < 86_400 ? stepsIn(range) : 30);

/** The ends of the steps, in Unix milliseconds. @param {Steps} counts @param {unknown[]} points */
export const endsOf = ({ start, end, step }, points) => points.map((_, at) => Math.min(end, start + (at + 1) * step) * 1000);

/** Counts per second. A shorter last step includes the one before, since a few seconds tell no rate. @param {Steps} counts @param {number[]} points */
export const ratesOf = ({ start, end, step }, points) =>
  points.map((count, at) => {
    const seconds = Math.min(step, end - start - at * step);
    return seconds < 0.99 * step && at > 0 ? (count + points[at - 1]) / (seconds + step) : count / seconds;
  });

/** The search for the spans of a row, or of a set of curves. @param {{ filter: string }} counted */
export const spansOf = ({ filter }) => `{ ${filter} }`;

/** @param {Share[]} shares @returns {Share} */
export const together = (shares) =>
  shares.reduce((a, b) => ({ count: a.count + b.count, failed: a.failed + b.failed }), { count: 0, failed: 0 });

/** A window with requests in its first five minutes is not fitted. */
const FILLED_SECONDS = 300;

/**
 * The counts by service for charts, and the scope for which they were asked.
 * @param {Scope} whole
 * @param {boolean} mayFit Leaves out the empty time before the first request. The end stays at the present, so that an outage is visible.
 */
export async function loadServices(whole, mayFit) {
  /** @param {Scope} asked */
  const load = async (asked) => ({ asked, counts: await loadCounts('service', asked, { steps: stepsIn(asked.window) }) });
  /** @param {Counts} counts */
  const firstIn = ({ start, step, all }) => start + step * Math.max(0, all?.counts.findIndex(Boolean) ?? 0);
  const found = await load(whole);
  const { start, end, lack } = found.counts;
  if (!mayFit || lack || firstIn(found.counts) - start < FILLED_SECONDS) return found;
  const fit = await load(whole.between({ start: firstIn(found.counts), end }));
  // Its steps are finer, and may show more empty time.
  return firstIn(fit.counts) > fit.counts.start ? load(whole.between({ start: firstIn(fit.counts), end })) : fit;
}
