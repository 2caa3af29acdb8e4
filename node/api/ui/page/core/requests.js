/** TraceQL for the spans behind the node's counts of requests and failures, and the order of unhealthy items. */

/** @import { Window } from './url_state.js' */
import { ofSpan } from './conventions.js';
import { queryMetrics } from './metrics.js';
import { allowed } from './time_range.js';
import { FAILED, withFilter } from './traceql.js';

export const INCOMING = ['server', 'consumer'];
export const OUTGOING = ['client', 'producer'];
/** In a team's view, the node takes its topmost own spans for roots. */
export const ROOT = 'nestedSetParent < 0';

/** @param {string} filter @param {string[]} kinds */
export const withKinds = (filter, kinds) => withFilter(filter, `(${kinds.map((kind) => `kind = ${kind}`).join(' || ')})`);

/** The requests of a service are the spans that it answers or, without any, its topmost ones. @param {string} spans */
export const requestsOf = (spans, isIncoming = true) =>
  isIncoming ? withKinds(spans, INCOMING) : withFilter(spans, `(${ROOT} || parent.resource.service.name != resource.service.name)`);

const HTTP_STATUS_KEYS = ['http.response.status_code', 'http.status_code'];
export const HTTP_STATUS = ofSpan(HTTP_STATUS_KEYS);
/** @param {string} [of] `parent.` for the span above */
const answers5xx = (of = '') => HTTP_STATUS.map((field) => `${of}${field} >= 500`).join(' || ');
/** Proxies and some frameworks answer 500 and set no status. */
export const FAILURE = `(${FAILED} || ${answers5xx()})`;
/** On the span that answers a call: it or its client span has failed. */
export const CALL_FAILURE = `(${FAILED} || parent.span:status = error || ${answers5xx()} || ${answers5xx('parent.')})`;

/** The HTTP status that makes a span a `FAILURE`, if it has one. @param {import('../trace/spans.js').KeyValue[]} [attributes] */
export const serverError = (attributes = []) =>
  attributes
    .filter(({ key }) => HTTP_STATUS_KEYS.includes(key))
    .map(({ value }) => Number(value?.intValue ?? value?.stringValue ?? value?.doubleValue))
    .find((code) => code >= 500);

/** A service, endpoint, pod or call is unhealthy from this share of failures on. */
export const ERRORS_BAD = 0.05;

/**
 * The unhealthy items by their failures, then the others by their traffic.
 * @template T
 * @param {T[]} items
 * @param {(item: T) => [failed: number, all: number]} countsOf
 */
export function unhealthyFirst(items, countsOf) {
  const ranked = items.map((item) => {
    const [failed, all] = countsOf(item);
    return { item, all, harm: failed / all >= ERRORS_BAD ? failed : 0 };
  });
  return ranked.sort((a, b) => b.harm - a.harm || b.all - a.all).map(({ item }) => item);
}

/** Over a long range the node may estimate what summaries do not answer. @param {string} q @param {Window} range @param {number} [step] */
export const measure = (q, range, step) => queryMetrics(allowed(range) === range ? q : `${q} with(sample=true)`, range.params, step);
