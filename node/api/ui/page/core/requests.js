/** TraceQL for the spans behind the node's counts of requests and failures, and the order of unhealthy items. */

/** @import { Window } from './url_state.js' */
import { queryMetrics } from './metrics.js';
import { allowed } from './time_range.js';
import { equals, escapeRegex, isBlank, literal, serviceIs, withFilter } from './traceql.js';

export const REQUEST = 'span:role = "request"';
export const FAILURE = 'span:failed = true';
/** The field with the reason why a span counts as failed. */
export const FAILURE_REASON = 'span:failure';

/** The requests among some spans, for a link or a scan that has no count. A count comes with its own filter. @param {string} spans */
export const requestsOf = (spans) => withFilter(spans, REQUEST);

/** The condition on an endpoint's requests. The node counts excess names under patterns. @param {string} name */
export function operationIs(name) {
  if (name.endsWith('{other}')) return `span:operation =~ ${literal(`${escapeRegex(name.replace(/\{other\}$/, ''))}.*`)}`;
  const exact = equals('span:operation', name);
  // A route may have `{id}` in its own name, beside a number that the node's pattern replaces too.
  return name.includes('{id}') ? `(${exact} || ${equals('span:operationPattern', name)})` : exact;
}

/** @typedef {{ service: string, namespace?: string }} ServiceId Without a namespace, the services of that name in all. */

/** A service's namespace is the first of these that it has. */
export const NAMESPACES = ['resource.k8s.namespace.name', 'resource.service.namespace'];

/** The condition on a service's spans. @param {ServiceId} id */
export function inService({ service, namespace }) {
  if (namespace === undefined) return serviceIs(service);
  const [first, second] = NAMESPACES;
  if (!namespace) return `${serviceIs(service)} && ${isBlank(first)} && ${isBlank(second)}`;
  return `${serviceIs(service)} && (${equals(first, namespace)} || (${isBlank(first)} && ${equals(second, namespace)}))`;
}

/**
 * A function that drops the namespace of a service, unless another of these has the same name.
 * @param {ServiceId[]} all
 * @returns {(id: ServiceId) => ServiceId}
 */
export function shortIds(all) {
  const byName = Map.groupBy(all, ({ service }) => service);
  const shared = new Set(all.filter((id) => id.namespace !== byName.get(id.service)?.[0].namespace).map(({ service }) => service));
  return ({ service, namespace }) => (shared.has(service) ? { service, namespace } : { service });
}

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

/**
 * A metrics query over the whole of any range. Where that is too much to scan, the node estimates it, and says so.
 * @param {string} q Without hints
 * @param {Window} range
 * @param {{ step?: number, exemplars?: number, isWeighted?: boolean }} [options] `isWeighted`: by the sampling weights, as counts are
 */
export function measure(q, range, { step, exemplars, isWeighted = true } = {}) {
  /** @param {string} hint */
  const ask = (hint) => queryMetrics(`${q} with(extrapolate=${isWeighted}${hint})`, range.params, step, exemplars);
  return ask('').catch((error) => {
    // A `metrics_range_max` that is set bounds scans, but not estimates.
    if (error.status !== 400 || error.column || allowed(range) === range) throw error;
    return ask(', sample=true');
  });
}
