/**
 * Counts calls between services, and to databases, queues and outside services, which send no spans and are known by the
 * attributes of their callers. `core/requests.js` defines the kinds of calls.
 *
 * A vertex is a service's name, or `NAME\tTYPE` for the others, so that a queue and a service may share a name.
 */

/** @import { Series } from '../core/metrics.js' */
/** @import { Kind } from '../core/requests.js' */
/** @import { Window } from '../core/url_state.js' */
/** @import { Call } from './layout.js' */
import { serviceLabel } from '../components/colour.js';
import { panel } from '../components/panel.js';
import { pagedTable } from '../components/tables.js';
import { ApiError, fetchJson, rethrowAbort } from '../core/api_client.js';
import { URL } from '../core/conventions.js';
import { el } from '../core/dom.js';
import { count, duration, percent } from '../core/format.js';
import { failedOf, keyOf, queryMetrics, SERVICE, total, valuesBy } from '../core/metrics.js';
import {
  BY_METHOD,
  BY_URL,
  CALL_FAILURE,
  CALL_STATUS,
  CALLER,
  countUnmarked,
  ERRORS_BAD,
  FAILURE,
  isAt,
  KINDS,
  noneOf,
  QUEUES,
  TO_PEERS,
  unhealthyFirst,
  URLS,
} from '../core/requests.js';
import { equals, FAILED, serviceIs, withFilter } from '../core/traceql.js';
import { edges, href } from '../core/url_state.js';

const NEIGHBOURS = 8;
/** Kinds of calls that are counted at a time. A browser has six connections, and other panels need some. */
const WORKERS = 3;
const WAIT = 'quantile_over_time(link:wait, 0.95)';
/** Each consumer that names no queue costs a query, and each of its sources three. */
const LINKED_MAX = 10;
/** Each host that only URLs name costs three queries. */
const HOSTS_MAX = 10;
/** The service at an address whose calls fail is looked for in this many seconds before the window too. */
const ANSWERED_BEFORE = 3600;

/** @param {Series['labels']} labels @param {string[]} names */
const textsOf = (labels, names) => names.map((name) => (labels[name] === 'nil' ? '' : String(labels[name] ?? '')));

/**
 * The calls among the spans of a filter, the busiest first.
 * @param {string} filter
 * @param {Window} window
 * @param {(calls: Call[], done: number, all: number) => void} show Gets the calls so far after each kind
 * @param {ReturnType<typeof countUnmarked>} [counting]
 * @param {() => boolean} [mayHaveMessages] Queues and links are skipped once it is known that no span is a producer or consumer
 * @returns {Promise<string[]>} The reasons why they are partial
 */
export async function loadCalls(filter, window, show, counting = countUnmarked('{ }', window), mayHaveMessages = () => true) {
  const { params } = window;
  /** @type {string[]} */
  const lacks = [];
  /** The services that have failures without a status. Only their calls take a query for them. */
  const unmarked = counting.then(
    ({ series, lack }) => {
      lacks.push(lack);
      return new Set(series.map(keyOf(SERVICE)));
    },
    (error) => {
      rethrowAbort(error);
      lacks.push(`failures without a status are not counted: ${error.message}`);
      return new Set();
    },
  );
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
  /** @param {Kind} kind */
  const countsOf = ({ spans, by, hasClient, lead = '' }) =>
    seriesOf(
      `${lead}${withFilter(filter, spans)} | count_over_time() by (${[SERVICE, ...by]}, status${hasClient ? `, ${CALL_STATUS}` : ''})`,
    );
  /** @param {Kind} kind @param {Series[]} [counts] @returns {Promise<Call[]>} */
  async function callsOf(kind, counts) {
    const { spans, by, ends, hasClient, hasFailed, mayWait, lead = '' } = kind;
    const [selected, names, failure] = [withFilter(filter, spans), [SERVICE, ...by], hasClient ? CALL_FAILURE : FAILURE];
    const key = keyOf(...names);
    counts ??= await countsOf(kind);
    if (counts.length === 0) return [];
    const time = hasClient ? 'parent.span:duration' : 'duration';
    const p95 = valuesBy(await seriesOf(`${lead}${selected} | quantile_over_time(${time}, 0.95) by (${names})`), key);
    const waited = `${withFilter(selected, 'kind = consumer')} | ${WAIT} by (${names})`;
    const waits = valuesBy(mayWait ? await seriesOf(waited).catch(withoutLinks) : [], key);
    const suspects = await unmarked;
    /** @param {Series} series */
    const isMarked = ({ labels }) => hasFailed || [labels.status, labels[CALL_STATUS]].includes('error');
    const failures = Map.groupBy(
      counts.some((one) => !isMarked(one) && (suspects.has(one.labels[SERVICE]) || (hasClient && suspects.has(one.labels[CALLER]))))
        ? await seriesOf(`${lead}${withFilter(selected, failure)} | count_over_time() by (${names})`)
        : counts.filter(isMarked),
      key,
    );
    return Array.from(Map.groupBy(counts, key), ([id, group]) => {
      const { labels } = group[0];
      const [from, to] = ends(labels[SERVICE] ?? '', ...textsOf(labels, by));
      const q = names.map((name) => equals(name, labels[name])).reduce(withFilter, selected);
      const [failed, errors] = [withFilter(q, failure), Math.min(total(group), total(failures.get(id) ?? []))];
      const [took, wait] = [p95, waits].map((seconds) => (seconds.get(id) ?? NaN) * 1e9);
      return { from, to, q: lead + q, failed: lead + failed, calls: total(group), errors: errors / total(group), p95: took, wait };
    });
  }
  /** A peer that answers with spans is a service, whose calls are counted above, but for those that never reached it. @param {Kind} kind */
  async function callsToPeers(kind) {
    const peers = [...Map.groupBy(await countsOf(kind), ({ labels }) => kind.ends('', ...textsOf(labels, kind.by))[1])];
    if (peers.length === 0) return [];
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
    if (peers.some(([to, counts]) => total(failedOf(counts)) > 0.9 * total(counts) && !services.has(to))) {
      const end = Math.floor(edges(window)[0] / 1000);
      await findServices({ start: end - ANSWERED_BEFORE, end }).catch(rethrowAbort);
    }
    const [inside, outside] = [true, false].map((isService) =>
      peers.flatMap(([to, counts]) => (services.has(to) === isService ? counts : [])),
    );
    const suspects = await unmarked;
    const hasFailures = inside.some(({ labels }) => labels.status === 'error' || suspects.has(labels[SERVICE]));
    // The call may have children of its own, such as the span of its connection.
    const lost = { ...kind, spans: `${kind.spans} && ${FAILURE}`, lead: '{ kind = server } !< ', hasFailed: true };
    const unanswered = hasFailures ? await callsOf(lost) : [];
    return [
      ...(await callsOf(kind, outside)),
      ...unanswered.filter(({ to }) => services.has(to)).map((call) => ({ ...call, to: services.get(call.to) ?? call.to })),
    ];
  }
  /** The calls to peers that only a URL names. TraceQL cannot group by a part of a value, so searches find their hosts. */
  async function callsByUrls() {
    /** @type {string[]} */
    const hosts = [];
    for (let known = -1; known < hosts.length && hosts.length < HOSTS_MAX;) {
      known = hosts.length;
      const others = hosts.map((host) => ` && !${isAt(host)}`).join('');
      /** @type {{ traces?: { spanSets?: { spans: { attributes?: import('../trace/spans.js').KeyValue[] }[] }[] }[] }} */
      const { traces = [] } = await fetchJson('/api/search', { q: `${withFilter(filter, BY_URL + others)} | select(${URLS})`, ...params });
      const attributes = traces.flatMap(({ spanSets = [] }) =>
        spanSets.flatMap(({ spans }) => spans.flatMap((span) => span.attributes ?? [])),
      );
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
    const calls = [];
    for (const host of hosts.slice(0, HOSTS_MAX)) calls.push(...(await callsToPeers(kindOf(host))));
    return calls;
  }
  /** The calls of consumers that name no queue, from the queue that their linked span names, or else from its service. */
  async function callsByLinks() {
    const unnamed = withFilter(filter, `kind = consumer && nestedSetParent < 0 && link:spanID != ""${noneOf(QUEUES)}`);
    /** @param {Series[]} series */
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
  const steps = [
    ...KINDS.map((kind) => async () => (kind.mayWait && !mayHaveMessages() ? [] : callsOf(kind))),
    ...[...TO_PEERS, BY_METHOD].map((kind) => () => callsToPeers(kind)),
    callsByUrls,
    async () => (mayHaveMessages() ? callsByLinks().catch(withoutLinks) : []),
  ];
  const waiting = steps.values();
  /** The calls of each step, in a fixed order. @type {Call[][]} */
  const found = [];
  async function work() {
    for (const step of waiting) {
      found[steps.indexOf(step)] = await step();
      show(merged(found.flat()), Object.keys(found).length, steps.length);
    }
  }
  await Promise.all([unmarked, ...Array.from({ length: WORKERS }, work)]);
  return lacks;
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

/** @param {Call[]} calls @param {(call: Call) => boolean} [isUrgent] */
export const byHealth = (calls, isUrgent) =>
  unhealthyFirst(calls, (call) => [isUrgent?.(call) ? Infinity : call.errors * call.calls, call.calls]);

/** The callers of a service, and its dependencies. @param {string} service @param {() => Window} windowOf */
export function neighboursPanel(service, windowOf) {
  const sides = /** @type {const} */ ([
    ['Called by', 'to', 'from'],
    ['Calls', 'from', 'to'],
  ]).map(([title, own, other]) => ({ title, own, other, ...pagedTable('calls', {}, NEIGHBOURS, 'None in this window.') }));
  const content = el('div.two.neighbours', ...sides.map(({ title, element }) => el('section', el('h2', title), element)));
  let isLoaded = false;
  return panel('', content, (onProgress) =>
    loadCalls(`{ ${serviceIs(service)} || ${serviceIs(service, CALLER)} }`, windowOf(), (calls, done, all) => {
      onProgress(done, all);
      for (const { own, other, show } of sides) {
        const near = byHealth(calls.filter((call) => call[own] === service));
        const rows = near.map((call) => () => [vertexLabel(call[other]), ...callCells(call)]);
        if (done === all || (!isLoaded && near.length > 0)) show(rows, { Name: '', ...callColumns(near) });
      }
      isLoaded ||= done === all;
    }),
  );
}
