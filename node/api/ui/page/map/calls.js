/**
 * Counts calls between services, and to databases, queues and outside services, which send no spans and are known by the
 * attributes of their callers.
 *
 * A vertex is a service's name, or `NAME\tTYPE` for the others, so that a queue and a service may share a name.
 */

/** @import { Window } from '../core/url_state.js' */
/** @import { Call } from './layout.js' */
import { serviceLabel } from '../components/colour.js';
import { partialNotice } from '../components/error_view.js';
import { ApiError, fetchJson } from '../core/api_client.js';
import { DATABASE, ofSpan, PEER, peerName, QUEUE, RPC_SERVICE, URL } from '../core/conventions.js';
import { el, table } from '../core/dom.js';
import { count, duration, percent } from '../core/format.js';
import { failedOf, keyOf, queryMetrics, SERVICE, total, valuesBy } from '../core/metrics.js';
import { equals, escapeRegex, FAILED, literal, serviceIs, withFilter } from '../core/traceql.js';
import { edges, href } from '../core/url_state.js';

/** Calls with this share of errors or more are red. */
export const ERRORS_BAD = 0.05;
const NEIGHBOURS_MAX = 20;
const CALLER = `parent.${SERVICE}`;
const [ADDRESS, OLD_ADDRESS] = ['span.server.address', 'span.net.peer.name'];
const [QUEUES, DATABASES] = [QUEUE, DATABASE].map(ofSpan);
/** In groups that fit into one `by`. */
const PEERS = [PEER.slice(0, 3), PEER.slice(3), RPC_SERVICE].map(ofSpan);
const CALL_STATUS = 'parent.span:status';
const WAIT = 'quantile_over_time(link:wait, 0.95)';
/** Each consumer that names no queue costs a query, and each of its sources three. */
const LINKED_MAX = 10;
/** Each host that only URLs name costs three queries. */
const HOSTS_MAX = 10;
const URLS = ofSpan(URL);
/** The service at an address whose calls fail is looked for in this many seconds before the window too. */
const ANSWERED_BEFORE = 3600;

/** @param {string[]} fields */
const noneOf = (fields) => fields.map((field) => ` && ${field} = nil`).join('');
const BETWEEN_SERVICES = `${CALLER} != ${SERVICE} && (kind != consumer || (${noneOf(QUEUES).slice(4)}))`;

/**
 * A kind of call.
 * @typedef {object} Kind
 * @property {string} spans Its filter
 * @property {string[]} by The labels that identify it besides the service
 * @property {(service: string, ...values: string[]) => string[]} ends Both vertices, from the values of those labels
 * @property {boolean} [hasClient] The parent is the client span. Its time and status count, because they include the network.
 * @property {string} [lead] A structural operator with its left side, which goes before the filter
 * @property {string} [answers] For calls to one host: the condition on the server spans that answer them
 * @property {boolean} [mayWait] Consumers among its spans may link to their producers.
 */

/** @type {Kind[]} */
const KINDS = [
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
  ...QUEUES.map((key, at) => ({
    spans: `(kind = producer || kind = consumer) && ${key} != nil${noneOf(QUEUES.slice(0, at))}`,
    by: [key, 'kind'],
    ends: (/** @type {string[]} */ ...[service, queue, kind]) =>
      kind === 'producer' ? [service, `${queue}\tqueue`] : [`${queue}\tqueue`, service],
    mayWait: true,
  })),
];

/** Other calls, by the attributes that name their peer. @type {Kind[]} */
const TO_PEERS = PEERS.map((by, at) => ({
  spans: `kind = client && (${by.map((key) => `${key} != nil`).join(' || ')})${noneOf([...DATABASES, 'span.messaging.system', ...PEERS.slice(0, at).flat()])}`,
  by,
  ends: (service, ...names) => [service, `${names.map(peerName).find(Boolean) ?? names.find(Boolean)}\toutside`],
}));

const UNNAMED = `kind = client${noneOf([...DATABASES, 'span.messaging.system', ...PEERS.flat()])}`;
const BY_URL = `${UNNAMED} && (${URLS.map((key) => `${key} != nil`).join(' || ')})`;
/** A gRPC call that got no connection has no address. @type {Kind} */
const BY_METHOD = {
  spans: `${UNNAMED}${noneOf(URLS)} && span.rpc.method != nil && ${FAILED}`,
  by: ['span.rpc.method'],
  ends: (service, method) => [service, `${method}\toutside`],
};

/** The condition that a URL is of this host. @param {string} host @param {string} [of] */
function isAt(host, of = '') {
  const pattern = literal(`[^/]*//([^/?#]*@)?${escapeRegex(host)}([:/?#].*)?`);
  return `(${URLS.map((key) => `${of}${key} =~ ${pattern}`).join(' || ')})`;
}

/** @param {import('../core/metrics.js').Series['labels']} labels @param {string[]} names */
const textsOf = (labels, names) => names.map((name) => (labels[name] === 'nil' ? '' : String(labels[name] ?? '')));

/**
 * The calls among the spans of a filter, the busiest first.
 * @param {string} filter
 * @param {Window} window
 * @returns {Promise<{ calls: Call[], lacks: string[] }>}
 */
export async function loadCalls(filter, window) {
  const { params } = window;
  /** @type {string[]} */
  const lacks = [];
  /** @param {string} q */
  async function seriesOf(q, range = params) {
    const { series, lack } = await queryMetrics(q, range);
    lacks.push(lack);
    return series;
  }
  /** Following links can meet limits that the other queries do not; the map is then drawn without. @param {unknown} error */
  function withoutLinks(error) {
    if (!(error instanceof ApiError) || error.wants) throw error;
    lacks.push(`links were not followed: ${error.message}`);
    return [];
  }
  /** @param {Kind} kind @returns {Promise<Call[]>} */
  async function callsOf({ spans, by, ends, hasClient, mayWait, lead = '' }) {
    const [selected, names] = [withFilter(filter, spans), [SERVICE, ...by]];
    const key = keyOf(...names);
    const counts = await seriesOf(`${lead}${selected} | count_over_time() by (${names}, status${hasClient ? `, ${CALL_STATUS}` : ''})`);
    if (counts.length === 0) return [];
    const time = hasClient ? 'parent.span:duration' : 'duration';
    const p95 = valuesBy(await seriesOf(`${lead}${selected} | quantile_over_time(${time}, 0.95) by (${names})`), key);
    const waited = `${withFilter(selected, 'kind = consumer')} | ${WAIT} by (${names})`;
    const waits = valuesBy(mayWait ? await seriesOf(waited).catch(withoutLinks) : [], key);
    return Array.from(Map.groupBy(counts, key), ([id, group]) => {
      const { labels } = group[0];
      const [from, to] = ends(labels[SERVICE] ?? '', ...textsOf(labels, by));
      const q = names.map((name) => equals(name, labels[name])).reduce(withFilter, selected);
      const failed = withFilter(q, hasClient ? `(${FAILED} || ${CALL_STATUS} = error)` : FAILED);
      const errors = total(group.filter((one) => [one.labels.status, one.labels[CALL_STATUS]].includes('error')));
      const [took, wait] = [p95, waits].map((seconds) => (seconds.get(id) ?? NaN) * 1e9);
      return { from, to, q: lead + q, failed: lead + failed, calls: total(group), errors: errors / total(group), p95: took, wait };
    });
  }
  /** A peer that answers with spans is a service, whose calls are counted above, but for those that never reached it. @param {Kind} kind */
  async function callsToPeers(kind) {
    const calls = await callsOf(kind);
    if (calls.length === 0) return [];
    const by = kind.by.map((key) => `parent.${key}`);
    const answers = withFilter('{ kind = server && parent.span:kind = client }', kind.answers ?? '');
    /** @type {Map<string, string>} */
    const services = new Map();
    /** @param {Window['params']} range */
    async function findServices(range) {
      const answered = await seriesOf(`${answers} | count_over_time() by (${[SERVICE, ...by]})`, range);
      for (const { labels } of answered) services.set(`${labels[SERVICE]}\toutside`, labels[SERVICE]);
      for (const { labels } of answered.toSorted((a, b) => (a.value ?? 0) - (b.value ?? 0)))
        services.set(kind.ends('', ...textsOf(labels, by))[1], labels[SERVICE]);
    }
    await findServices(params);
    // A service that has been down for the whole window has answered nobody in it.
    if (calls.some(({ to, errors }) => errors > 0.9 && !services.has(to))) {
      const end = Math.floor(edges(window)[0] / 1000);
      await findServices({ start: end - ANSWERED_BEFORE, end }).catch(() => {});
    }
    const hasFailures = calls.some(({ to, errors }) => errors > 0 && services.has(to));
    // The call may have children of its own, such as the span of its connection.
    const unanswered = hasFailures ? await callsOf({ ...kind, spans: `${kind.spans} && ${FAILED}`, lead: '{ kind = server } !< ' }) : [];
    return [
      ...calls.filter(({ to }) => !services.has(to)),
      ...unanswered.filter(({ to }) => services.has(to)).map((call) => ({ ...call, to: services.get(call.to) ?? call.to })),
    ];
  }
  /** The calls to peers that only a URL names. TraceQL cannot group by a part of a value, so searches find their hosts. */
  async function callsByUrls() {
    /** @type {string[]} */
    const hosts = [];
    for (let known = -1; known < hosts.length && hosts.length < HOSTS_MAX; ) {
      known = hosts.length;
      const others = hosts.map((host) => ` && !${isAt(host)}`).join('');
      /** @type {{ traces?: { spanSets?: { spans: { attributes?: import('../trace/spans.js').KeyValue[] }[] }[] }[] }} */
      const { traces = [] } = await fetchJson('/api/search', { q: `${withFilter(filter, BY_URL + others)} | select(${URLS})`, ...params });
      const attributes = traces.flatMap(({ spanSets = [] }) => spanSets.flatMap(({ spans }) => spans.flatMap((span) => span.attributes ?? [])));
      for (const { value } of attributes.filter(({ key }) => URL.includes(key))) {
        const host = /^[^/]*\/\/(?:[^/?#]*@)?(\[[^\]]*\]|[^:/?#]+)/.exec(value?.stringValue ?? '')?.[1];
        if (host && !hosts.includes(host)) hosts.push(host);
      }
    }
    if (hosts.length >= HOSTS_MAX) lacks.push(`peers that only URLs name are shown for ${HOSTS_MAX} hosts`);
    /** @param {string} host @returns {Kind} */
    const kindOf = (host) => ({
      spans: `${BY_URL} && ${isAt(host)}`,
      by: [],
      ends: (service) => [service, `${host}\toutside`],
      answers: isAt(host, 'parent.'),
    });
    return (await Promise.all(hosts.slice(0, HOSTS_MAX).map(kindOf).map(callsToPeers))).flat();
  }
  /** The calls of consumers that name no queue, from the queue that their linked span names, or else from its service. */
  async function callsByLinks() {
    const unnamed = withFilter(filter, `kind = consumer && nestedSetParent < 0 && link:spanID != ""${noneOf(QUEUES)}`);
    /** @param {import('../core/metrics.js').Series[]} series */
    const busiest = (series) => {
      if (series.length > LINKED_MAX) lacks.push(`links of consumers that name no queue are shown for the ${LINKED_MAX} busiest`);
      return series.toSorted((a, b) => (b.value ?? 0) - (a.value ?? 0)).slice(0, LINKED_MAX);
    };
    /** @type {Call[]} */
    const calls = [];
    for (const consumer of busiest(await seriesOf(`${unnamed} | count_over_time() by (${SERVICE})`))) {
      const to = consumer.labels[SERVICE];
      const [own, by] = [withFilter(unnamed, equals(SERVICE, to)), [SERVICE, 'kind', ...QUEUES]];
      for (const { labels } of busiest(await seriesOf(`${own} ->> { } | count_over_time() by (${by})`))) {
        const [service, kind, ...queues] = textsOf(labels, by);
        const source = `{ ${by.map((name) => equals(name, labels[name])).join(' && ')} }`;
        const [q, failed] = [own, withFilter(own, FAILED)].map((spans) => `${source} <<- ${spans}`);
        const stages = ['count_over_time() by (status)', 'quantile_over_time(duration, 0.95)', WAIT];
        const [counts, ...quantiles] = await Promise.all(stages.map((stage) => seriesOf(`${q} | ${stage}`)));
        const [p95, wait] = quantiles.map((series) => (series[0]?.value ?? NaN) * 1e9);
        // A linked consumer names the queue that it read, not one that it wrote to.
        const from = kind !== 'consumer' && queues.some(Boolean) ? `${queues.find(Boolean)}\tqueue` : service;
        if (total(counts) > 0 && from !== to)
          calls.push({ from, to, q, failed, calls: total(counts), errors: total(failedOf(counts)) / total(counts), p95, wait });
      }
    }
    return calls;
  }
  const calls = await Promise.all([...KINDS.map(callsOf), ...[...TO_PEERS, BY_METHOD].map(callsToPeers), callsByUrls(), callsByLinks().catch(withoutLinks)]);
  return { calls: merged(calls.flat()), lacks };
}

/**
 * One call for each pair of vertices, the busiest first. Its p95 is the largest among the parts that have 5 % of its calls,
 * and its wait the largest of all.
 * @param {Call[]} calls
 */
export function merged(calls) {
  const pairs = Map.groupBy(
    calls.toSorted((a, b) => b.calls - a.calls),
    ({ from, to }) => `${from}\n${to}`,
  );
  const all = Array.from(pairs.values(), (parts) => {
    const calls = parts.reduce((sum, part) => sum + part.calls, 0);
    const errors = parts.map((part) => part.calls * part.errors);
    const p95 = Math.max(...parts.filter((part, at) => at === 0 || part.calls * 20 >= calls).map((part) => part.p95));
    const { failed } = parts[errors.indexOf(Math.max(...errors))];
    const waits = parts.flatMap(({ wait = NaN }) => (wait >= 0 ? wait : []));
    return {
      ...parts[0],
      ...(waits.length > 0 && { wait: Math.max(...waits) }),
      failed,
      calls,
      errors: errors.reduce((sum, part) => sum + part) / calls,
      p95,
    };
  });
  return all.sort((a, b) => b.calls - a.calls);
}

/** @param {string} vertex */
export function vertexLabel(vertex) {
  const [name, type] = vertex.split('\t');
  return type ? [name, el('span.soft', ` ${type}`)] : el('a', { href: href({ service: name }) }, serviceLabel(name));
}

/** @param {Call} call */
export const hasWait = ({ wait = NaN }) => wait >= 0;

/** @param {Call[]} calls */
export const callColumns = (calls) => ({
  Calls: 'number',
  Errors: 'number',
  p95: 'number',
  ...(calls.some(hasWait) && { 'Waited, p95': 'number' }),
});

/** @param {Call} call */
export const callCells = ({ q, failed, calls, errors, p95, wait = NaN }) => [
  el('a', { href: href({ q }), title: 'Their traces' }, count(calls)),
  errors > 0 ? el(`a.${errors >= ERRORS_BAD ? 'error' : ''}`, { href: href({ q: failed }) }, percent(errors)) : '–',
  duration(p95),
  ...(wait >= 0 ? [duration(wait)] : []),
];

/** Two sections: the callers of a service, and its dependencies. @param {string} service @param {Window} window */
export async function neighbours(service, window) {
  const { calls, lacks } = await loadCalls(`{ ${serviceIs(service)} || ${serviceIs(service, CALLER)} }`, window);
  /** @param {string} title @param {'from' | 'to'} own @param {'from' | 'to'} other */
  function section(title, own, other) {
    const all = calls.filter((call) => call[own] === service);
    const rows = all.slice(0, NEIGHBOURS_MAX).map((call) => [vertexLabel(call[other]), ...callCells(call)]);
    return el(
      'section',
      el('h2', title),
      partialNotice(...lacks),
      rows.length > 0 ? table('calls', { Name: '', ...callColumns(all) }, rows) : el('p.soft', 'None in this window.'),
      all.length > rows.length && el('p.soft', `The ${rows.length} busiest of ${count(all.length)}.`),
    );
  }
  return [section('Called by', 'to', 'from'), section('Calls', 'from', 'to')];
}
