/**
 * The page's definitions of a request, a failure and a call between services, and the queries with which screens begin.
 *
 * Rates group by service or name, kind and status alone, which summaries answer. The failures without a status need attributes, so a
 * query of their own adds them, and nothing waits for it.
 */

/** @import { Series } from './metrics.js' */
/** @import { Window } from './url_state.js' */
import { DATABASE, ofSpan, PEER, peerName, QUEUE, RPC_SERVICE, URL } from './conventions.js';
import { countOf, failedOf, firstLabel, keyOf, queryMetrics, SERVICE, stepOf, total, trimmed } from './metrics.js';
import { allowed, stepIn, SUMMARY_STEP } from './time_range.js';
import { equals, escapeRegex, FAILED, literal, withFilter } from './traceql.js';
import { edges } from './url_state.js';

export const INCOMING = ['server', 'consumer'];
export const OUTGOING = ['client', 'producer'];
/** In a team's view, the node takes its topmost own spans for roots. */
export const ROOT = 'nestedSetParent < 0';

/** @param {string} filter @param {string[]} kinds */
export const withKinds = (filter, kinds) => withFilter(filter, `(${kinds.map((kind) => `kind = ${kind}`).join(' || ')})`);

/** The requests of a service are the spans that it answers or, without any, its roots. @param {string} spans */
export const requestsOf = (spans) => [withKinds(spans, INCOMING), withFilter(spans, ROOT)];

const HTTP_STATUS_KEYS = ['http.response.status_code', 'http.status_code'];
export const HTTP_STATUS = ofSpan(HTTP_STATUS_KEYS);
/** @param {string} [of] `parent.` for the span above */
const answers5xx = (of = '') => HTTP_STATUS.map((field) => `${of}${field} >= 500`).join(' || ');
/** Proxies and some frameworks answer 500 and set no status. */
export const FAILURE = `(${FAILED} || ${answers5xx()})`;
const UNMARKED = `status != error && (${answers5xx()})`;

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

/**
 * The answer for the first filter that has spans, or for the last.
 * @template {{ series: Series[] }} T
 * @param {string[]} filters
 * @param {(filter: string) => Promise<T>} load
 * @returns {Promise<T & { filter: string }>}
 */
export async function firstWithSpans([filter, ...others], load) {
  const answer = await load(filter);
  return answer.series.length > 0 || others.length === 0 ? { ...answer, filter } : firstWithSpans(others, load);
}

/** @typedef {{ filter: string, all: Series[], failed: Series[], ends: number[] }} Rates The `value` of a series is its mean. */

/** @param {Rates} rates @param {string[]} kinds @returns {Rates} */
export function ofKinds(rates, kinds) {
  const [all, failed] = [rates.all, rates.failed].map((series) => series.filter(({ labels }) => kinds.includes(labels.kind)));
  return { ...rates, all, failed, filter: withKinds(rates.filter, kinds) };
}

/** @param {Rates} rates @param {string} field @returns {Map<string, Rates>} */
export function splitBy({ filter, ends, ...rates }, field) {
  const [groups, failed] = [rates.all, rates.failed].map((series) => Map.groupBy(series, keyOf(field)));
  return new Map(
    Array.from(groups, ([name, all]) => [
      name,
      { filter: withFilter(filter, equals(field, name)), all, failed: failed.get(name) ?? [], ends },
    ]),
  );
}

/** @param {string} filter @param {string} by @param {Window} range */
async function loadRates(filter, by, range) {
  const whole = await measure(`${filter} | rate() by (${by}, kind, status)`, range, stepIn(range));
  // The node rounds the step up when it answers from summaries.
  const step = (whole.ends[1] - whole.ends[0]) / 1000 || SUMMARY_STEP;
  // Numbers cover the whole range, including the intervals that the curves omit at its edges.
  for (const one of whole.series) one.value = countOf(one, whole.ends, step) / range.seconds;
  const { series, ends } = trimmed(whole, edges(range)[0]);
  return { filter, all: series, failed: failedOf(series), ends, lack: whole.lack };
}

/** The rates with more failures, from an answer whose steps may be others. @param {Rates} rates @param {Pick<Rates, 'all' | 'ends'>} more */
export function withFailures(rates, { all, ends }) {
  // The step under way ends at the moment of each answer, hence `at(-1)` beyond the last.
  const places = rates.ends.map((end) => ends.findIndex((other) => other >= end));
  return { ...rates, failed: [...rates.failed, ...all.map((one) => ({ ...one, points: places.map((at) => one.points.at(at)) }))] };
}

/** Rates wait this long for the failures without a status, so that a refresh does not flicker. */
const UNMARKED_WAIT_MS = 1000;

/**
 * The rates of spans and of their failures.
 * @param {string[]} filters The first includes the others
 * @param {string} by
 * @param {Window} range
 * @param {(rates: Rates[]) => void} show Also called without the failures that have no status, if those are late or refused
 * @returns {Promise<string[]>} The reasons why they are partial
 */
export async function loadTraffic(filters, by, range, show) {
  const loading = Promise.all(filters.map((filter) => loadRates(filter, by, range)));
  /** @param {string} filter */
  const unmarkedOf = (filter) => loadRates(withFilter(filter, UNMARKED), by, range);
  const adding = unmarkedOf(filters[0])
    .then((first) => Promise.all(filters.map((filter, at) => (at > 0 && first.all.length > 0 ? unmarkedOf(filter) : first))))
    .catch(({ message }) => filters.map(() => ({ all: [], ends: [], lack: `failures without a status are not counted: ${message}` })));
  const rates = await loading;
  const timer = setTimeout(show, UNMARKED_WAIT_MS, rates);
  const unmarked = await adding;
  clearTimeout(timer);
  show(rates.map((one, at) => withFailures(one, unmarked[at])));
  return [...rates, ...unmarked].map(({ lack }) => lack);
}

/** @param {string} filter @param {string[]} by @param {number[]} quantiles @param {Window} range @param {number} [step] */
export const loadQuantiles = (filter, by, quantiles, range, step) =>
  measure(`${filter} | quantile_over_time(duration, ${quantiles.join(', ')})${by.length > 0 ? ` by (${by})` : ''}`, range, step);

/** The curves of p50, p95 and p99, and their `values` over the range, followed by p99.99. @param {string[]} filters @param {Window} range */
export async function loadPercentiles(filters, range) {
  const quantiles = [0.5, 0.95, 0.99];
  const { filter, ...overall } = await firstWithSpans(filters, (one) => loadQuantiles(one, [], [...quantiles, 0.9999], range));
  const curves = await loadQuantiles(filter, [], quantiles, range, stepIn(range));
  const { series, ends } = trimmed(curves, edges(range)[0]);
  const [lines, totals] = [series, overall.series].map((some) => some.toSorted((a, b) => Number(a.labels.p) - Number(b.labels.p)));
  return { filter, lines, ends, values: totals.map(({ value = 0 }) => value), lacks: [overall.lack, curves.lack] };
}

/** In each of these lists the first attribute that is present counts. */
export const POD = ['resource.k8s.pod.name', 'resource.host.name', 'resource.service.instance.id'];
export const RELEASE = ['resource.service.version', 'resource.container.image.tag'];
const NAMESPACE = ['resource.k8s.namespace.name', 'resource.service.namespace'];

/** Requests and failures over time by pod and release, and p95 by pod. @param {string[]} filters @param {Window} range */
export async function loadPods(filters, range) {
  const [step, counting] = [stepOf(range.seconds, 120), `count_over_time() by (${POD}, ${RELEASE})`];
  const all = await firstWithSpans(filters, (filter) => measure(`${filter} | ${counting}`, range, step));
  const failing = measure(`${withFilter(all.filter, FAILURE)} | ${counting}`, range, step);
  const [failed, slow] = await Promise.all([failing, loadQuantiles(all.filter, POD, [0.95], range)]);
  return { ...all, step, failed: failed.series, slow: slow.series, lacks: [all.lack, failed.lack, slow.lack] };
}

/** @typedef {{ name: string, namespace: string, requests: number, failed: number }} Service */

/** Counts spans by service, namespace, kind and status. @param {string} filter @param {Window} range */
export const countSpans = (filter, range) => measure(`${filter} | count_over_time() by (${SERVICE}, ${NAMESPACE}, kind, status)`, range);

/** Counts the failures without a status by service and kind. @param {string} filter @param {Window} range */
export const countUnmarked = (filter, range) => measure(`${withFilter(filter, UNMARKED)} | count_over_time() by (${SERVICE}, kind)`, range);

/**
 * A service that runs in several namespaces belongs to its busiest.
 * @param {Series[]} spans From `countSpans`
 * @param {Series[]} unmarked From `countUnmarked`
 * @returns {Service[]}
 */
export function servicesOf(spans, unmarked) {
  const failures = Map.groupBy([...failedOf(spans), ...unmarked], keyOf(SERVICE));
  /** @param {Series[]} [series] */
  const served = (series = []) => total(series.filter(({ labels }) => INCOMING.includes(labels.kind)));
  const busiestFirst = spans.toSorted((a, b) => (b.value ?? 0) - (a.value ?? 0));
  return Array.from(Map.groupBy(busiestFirst, keyOf(SERVICE)), ([name, own]) => ({
    name,
    namespace: firstLabel(own[0].labels, NAMESPACE)[1],
    requests: served(own),
    failed: served(failures.get(name)),
  }));
}

export const CALLER = `parent.${SERVICE}`;
export const CALL_STATUS = 'parent.span:status';
/** A call between services has failed if its client span or its server span has. */
export const CALL_FAILURE = `(${FAILED} || ${CALL_STATUS} = error || ${answers5xx()} || ${answers5xx('parent.')})`;
const [ADDRESS, OLD_ADDRESS] = ['span.server.address', 'span.net.peer.name'];
export const [QUEUES, DATABASES, URLS] = [QUEUE, DATABASE, URL].map(ofSpan);
/** In groups that fit into one `by`. */
const PEERS = [PEER.slice(0, 3), PEER.slice(3), RPC_SERVICE].map(ofSpan);

/** @param {string[]} fields */
export const noneOf = (fields) => fields.map((field) => ` && ${field} = nil`).join('');
const BETWEEN_SERVICES = `${CALLER} != ${SERVICE} && (kind != consumer || (${noneOf(QUEUES).slice(4)}))`;

/**
 * A kind of call.
 * @typedef {object} Kind
 * @property {string} spans Its filter
 * @property {string[]} by The labels that identify it besides the service
 * @property {(service: string, ...values: string[]) => string[]} ends Both vertices, from the values of those labels
 * @property {boolean} [hasClient] The parent is the client span. Its time and status count, because they include the network.
 * @property {boolean} [hasFailed] Its filter selects only failures
 * @property {string} [lead] A structural operator with its left side, which goes before the filter
 * @property {string} [answers] For calls to one host: the condition on the server spans that answer them
 * @property {boolean} [mayWait] Consumers among its spans may link to their producers.
 */

/** @type {Kind[]} */
export const KINDS = [
  ...[true, false].map((hasClient) => ({
    spans: `${BETWEEN_SERVICES} && parent.span:kind ${hasClient ? '=' : '!='} client`,
    by: [CALLER],
    ends: (/** @type {string} */ service, /** @type {string} */ caller) => [caller, service],
    hasClient,
  })),
  ...DATABASES.map((key, at) => ({
    spans: `kind = client && ${key} != nil${noneOf(DATABASES.slice(0, at))}`,
    by: [key, ADDRESS, OLD_ADDRESS],
    ends: (/** @type {string[]} */ ...[service, system, address, old]) => [
      service,
      address || old ? `${address || old}\t${system}` : `${system}\tdatabase`,
    ],
  })),
  {
    spans: `(kind = producer || kind = consumer) && (${QUEUES.map((key) => `${key} != nil`).join(' || ')})`,
    by: ['kind', ...QUEUES],
    ends: (service, kind, queue, old) => (kind === 'producer' ? [service, `${queue || old}\tqueue`] : [`${queue || old}\tqueue`, service]),
    mayWait: true,
  },
];

/** Other calls, by the attributes that name their peer. @type {Kind[]} */
export const TO_PEERS = PEERS.map((by, at) => ({
  spans: `kind = client && (${by.map((key) => `${key} != nil`).join(' || ')})${noneOf([...DATABASES, 'span.messaging.system', ...PEERS.slice(0, at).flat()])}`,
  by,
  ends: (service, ...names) => [service, `${names.map(peerName).find(Boolean) ?? names.find(Boolean)}\toutside`],
}));

const UNNAMED = `kind = client${noneOf([...DATABASES, 'span.messaging.system', ...PEERS.flat()])}`;
export const BY_URL = `${UNNAMED} && (${URLS.map((key) => `${key} != nil`).join(' || ')})`;
/** A gRPC call that got no connection has no address. @type {Kind} */
export const BY_METHOD = {
  spans: `${UNNAMED}${noneOf(URLS)} && span.rpc.method != nil && ${FAILED}`,
  by: ['span.rpc.method'],
  hasFailed: true,
  ends: (service, method) => [service, `${method}\toutside`],
};

/** The condition that a URL is of this host. @param {string} host @param {string} [of] */
export function isAt(host, of = '') {
  const pattern = literal(`[^/]*//([^/?#]*@)?${escapeRegex(host)}([:/?#].*)?`);
  return `(${URLS.map((key) => `${of}${key} =~ ${pattern}`).join(' || ')})`;
}
