/**
 * The calls between services, from the node's counts, with the queries that find their spans. Counts have no waits, and links cross
 * traces. So the waits of consumers, and the sources of those with links, take scans, which come later.
 */

/** @import { Counts, Row } from '../core/counts.js' */
/** @import { Series } from '../core/metrics.js' */
/** @import { ServiceId } from '../core/requests.js' */
/** @import { Window } from '../core/url_state.js' */
/** @import { Call } from './layout.js' */
import { serviceLabel } from '../components/colour.js';
import { panel } from '../components/panel.js';
import { pagedTable } from '../components/tables.js';
import { ApiError } from '../core/api_client.js';
import { ofSpan, QUEUE } from '../core/conventions.js';
import { loadCounts, quickPart } from '../core/counts.js';
import { el } from '../core/dom.js';
import { count, duration, inSeconds, percent } from '../core/format.js';
import { maxOf } from '../core/lists.js';
import { failedOf, firstLabel, SERVICE, total, valuesBy } from '../core/metrics.js';
import { ERRORS_BAD, FAILURE, measure, shortIds, unhealthyFirst } from '../core/requests.js';
import { allowed } from '../core/time_range.js';
import { labelIs, serviceIs, withFilter } from '../core/traceql.js';
import { href } from '../core/url_state.js';
import { isAt, partsOf, serviceAt, toVertex, vertexOf } from './vertex.js';

const NEIGHBOURS = 8;
const WAIT = 'quantile_over_time(link:wait, 0.95)';
const WAIT_AFTER_PARENT = 'quantile_over_time(span:wait, 0.95)';
/** Each consumer that names no queue costs a query, and each of its sources three. */
const LINKED_MAX = 10;
const QUEUES = ofSpan(QUEUE);
const PARENT_QUEUES = QUEUES.map((field) => `parent.${field}`);
const CONSUMED = 'kind = consumer && span:peerType = "consumes"';

/** @param {Series['labels']} labels @param {string[]} names */
const textsOf = (labels, names) => names.map((name) => (labels[name] === 'nil' ? '' : String(labels[name] ?? '')));

/** @param {string[]} keys @param {string} test */
const anyOf = (keys, test) => keys.map((key) => `span.${key} ${test}`).join(' || ');

/** @param {Row} row @returns {ServiceId} */
const calleeOf = ({ peer, peerNamespace }) => ({ service: peer, namespace: peerNamespace });

/** The calls that a filter counts are its own spans, and those that it answers. @param {Row} row @param {string} filter @param {string} condition */
function spansOf(row, filter, condition) {
  const own = withFilter(withFilter(filter, row.filter), condition);
  if (filter === '{ }' || row.type !== 'service') return own;
  return `${own} || (${withFilter(filter, 'kind = server')} < ${withFilter(`{ ${row.filter} }`, condition)})`;
}

/** The services at the ends of some calls. @param {Row[]} rows @returns {ServiceId[]} */
export const servicesIn = (rows) => [...rows, ...rows.filter(({ type }) => type === 'service').map(calleeOf)];

/**
 * Pure. Of thousands of calls few are shown, so their queries are built on demand.
 * @param {Row} row
 * @param {string} filter
 * @param {ReturnType<typeof shortIds>} [idOf]
 * @returns {Call}
 */
export function callOf(row, filter, idOf = shortIds([])) {
  const { type, peer, system } = row;
  const service = vertexOf(idOf(row));
  const database = peer ? toVertex(peer, system || type) : toVertex(system ?? '', type);
  const untraced = type === 'database' ? database : toVertex(peer, type === 'host' ? 'outside' : 'queue');
  const vertex = type === 'service' ? vertexOf(idOf(calleeOf(row))) : untraced;
  const [from, to] = type === 'consumes' ? [vertex, service] : [service, vertex];
  return {
    from,
    to,
    get q() {
      return spansOf(row, filter, '');
    },
    get failed() {
      return spansOf(row, filter, FAILURE);
    },
    calls: Math.round(row.count),
    errors: row.failed / row.count,
    p95: row.p95 * 1e9,
  };
}

/**
 * @param {{ q?: string, service?: string, namespace?: string }} only The spans of a filter, or the calls from and to a service
 * @param {Window} window
 * @param {(calls: Call[], counts: Counts, isComplete: boolean) => void} show Gets the calls, the busiest first
 * @param {Promise<ServiceId[]>} [others] Further services that vertices must tell apart
 * @returns {Promise<string[]>} The reasons why they are partial
 */
export async function loadCalls(only, window, show, others = Promise.resolve([])) {
  const answer = await loadCounts('call', window, only);
  const idOf = shortIds([...servicesIn(answer.rows), ...(await others)]);
  const counted = answer.rows.map((row) => callOf(row, only.q ?? '{ }', idOf));
  const lacks = [answer.lack];
  const linking = answer.linking.filter(({ service }) => service === (only.service ?? service));
  const filter = withFilter(only.q ?? '{ }', only.service === undefined ? '' : serviceIs(only.service));
  const consumes = answer.rows.some(({ type, service }) => type === 'consumes' && service === (only.service ?? service));
  const needsScans = consumes || linking.length > 0;
  show(counted, answer, !needsScans);
  if (!needsScans) return lacks;

  const part = quickPart(allowed(window), answer);
  /** @param {string} q */
  async function seriesOf(q) {
    const { series, lack } = await measure(q, part);
    lacks.push(lack);
    return series;
  }
  /** Following links can meet limits that the counts do not; the map then stays without. @param {unknown} error */
  function withoutLinks(error) {
    if (!(error instanceof ApiError) || error.wants) throw error;
    lacks.push(`links were not followed: ${error.message}`);
    return [];
  }
  /** The calls of consumers that name no queue, from the queue that their linked span names, or else from its service. */
  async function callsByLinks() {
    const unnamed = withFilter(filter, `${CONSUMED} && span:peer = "" && link:spanID != ""`);
    /** @param {Series[]} series */
    const busiest = (series) => {
      if (series.length > LINKED_MAX) lacks.push(`links of consumers that name no queue are shown for the ${LINKED_MAX} busiest`);
      return series.toSorted((a, b) => (b.value ?? 0) - (a.value ?? 0)).slice(0, LINKED_MAX);
    };
    /** @type {Call[]} */
    const calls = [];
    for (const consumer of busiest(await seriesOf(`${unnamed} | count_over_time() by (${SERVICE})`))) {
      const to = toVertex(textsOf(consumer.labels, [SERVICE])[0]);
      const [own, by] = [withFilter(unnamed, labelIs(SERVICE, consumer.labels[SERVICE])), [SERVICE, 'kind', ...QUEUES]];
      for (const { labels } of busiest(await seriesOf(`${own} ->> { } | count_over_time() by (${by})`))) {
        const [service, kind, ...queues] = textsOf(labels, by);
        const source = `{ ${by.map((name) => labelIs(name, labels[name])).join(' && ')} }`;
        const [q, failed] = [own, withFilter(own, FAILURE)].map((spans) => `${source} <<- ${spans}`);
        const stages = ['count_over_time() by (span:failed)', 'quantile_over_time(duration, 0.95)', WAIT];
        const [counts, ...quantiles] = await Promise.all(stages.map((stage) => seriesOf(`${q} | ${stage}`)));
        const [p95, wait] = quantiles.map((series) => (series[0]?.value ?? NaN) * 1e9);
        // A linked consumer names the queue that it read, not one that it wrote to.
        const queue = kind !== 'consumer' && queues.find(Boolean);
        const from = queue ? toVertex(queue, 'queue') : toVertex(service);
        if (total(counts) > 0 && from !== to)
          calls.push({ from, to, q, failed, calls: total(counts), errors: total(failedOf(counts)) / total(counts), p95, wait });
      }
    }
    return calls;
  }
  const waiting = `${withFilter(filter, `kind = consumer && (${anyOf(QUEUE, '!= nil')})`)} | ${WAIT} by (${SERVICE}, ${QUEUES})`;
  /** A consumer that is the child of its producer is counted under the producer's name for the queue, if there is one. */
  async function waitsOfChildren() {
    const children = withFilter(filter, 'kind = consumer && parent.span:kind = producer');
    const series = await seriesOf(`${children} | ${WAIT_AFTER_PARENT} by (${SERVICE}, ${PARENT_QUEUES})`);
    const named = series.filter(({ labels }) => textsOf(labels, PARENT_QUEUES).some(Boolean));
    if (named.length === series.length) return named;
    const unnamed = withFilter(children, PARENT_QUEUES.map((field) => `${field} = nil`).join(' && '));
    return [...(await seriesOf(`${unnamed} | ${WAIT_AFTER_PARENT} by (${SERVICE}, ${QUEUES})`)), ...named];
  }
  const [waitedAsChild, waited, linked] = await Promise.all([
    consumes ? waitsOfChildren() : [],
    linking.some(({ queue }) => queue) ? seriesOf(waiting).catch(withoutLinks) : [],
    linking.some(({ queue }) => !queue) ? callsByLinks().catch(withoutLinks) : [],
  ]);
  const isPart = part.seconds < window.seconds;
  if (isPart && linked.length > 0) lacks.push(`calls that only links show are those of the newest ${inSeconds(part.seconds)}`);
  const waits = valuesBy(
    [...waitedAsChild, ...waited],
    ({ labels }) => `${toVertex(firstLabel(labels, [...PARENT_QUEUES, ...QUEUES])[1], 'queue')}\n${toVertex(String(labels[SERVICE]))}`,
  );
  const withWaits = counted.map((call) => ({ ...call, wait: (waits.get(`${call.from}\n${call.to}`) ?? NaN) * 1e9 }));
  show(merged([...withWaits, ...linked].map((call) => ({ ...call, isRecentWait: isPart }))), answer, true);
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
    const p95 = maxOf(parts.filter((part, at) => at === 0 || part.calls * 20 >= calls).map((part) => part.p95));
    const { failed } = parts[errors.indexOf(maxOf(errors))];
    const waits = parts.flatMap(({ wait = NaN }) => (wait >= 0 ? wait : []));
    return {
      ...parts[0],
      ...(waits.length > 0 && { wait: maxOf(waits) }),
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
  const [name, type, namespace] = partsOf(vertex);
  if (type === 'namespace') return [name, el('span.soft', ` ${type}`)];
  return type
    ? [el('a', { href: href({ peer: name, type }) }, name), el('span.soft', ` ${type}`)]
    : el('a', { href: href(serviceAt(vertex)) }, serviceLabel(name, namespace));
}

/** @param {Call} call */
export const hasWait = ({ wait = NaN }) => wait >= 0;

/** @param {Call[]} calls */
export const callColumns = (calls) => ({
  Calls: 'number',
  Errors: 'number',
  p95: 'number',
  ...(calls.some(hasWait) && { [calls[0].isRecentWait ? 'Recent wait p95' : 'Wait p95']: 'number' }),
});

/** @param {Call} call */
export const callCells = ({ q, failed, calls, errors, p95, wait = NaN }) => [
  el('a.count', { href: href({ q }), title: 'Show spans' }, count(calls)),
  errors > 0 ? el(`a.${errors >= ERRORS_BAD ? 'error' : ''}`, { href: href({ q: failed }) }, percent(errors)) : '–',
  duration(p95),
  ...(wait >= 0 ? [duration(wait)] : []),
];

/** @param {Call[]} calls @param {(call: Call) => boolean} [isUrgent] */
export const byHealth = (calls, isUrgent) =>
  unhealthyFirst(calls, (call) => [isUrgent?.(call) ? Infinity : call.errors * call.calls, call.calls]);

/**
 * The callers of a service, and its dependencies.
 * @param {ServiceId} id
 * @param {() => Promise<Window>} rangeOf
 * @param {(callers: Counts['callers']) => void} onCalls
 */
export function neighboursPanel(id, rangeOf, onCalls) {
  const sides = /** @type {const} */ ([
    ['Called by', 'to', 'from'],
    ['Calls', 'from', 'to'],
  ]).map(([title, own, other]) => ({ title, own, other, ...pagedTable('calls', {}, NEIGHBOURS, 'None in this window.') }));
  const content = el('div.two.neighbours', ...sides.map(({ title, element }) => el('section', el('h2', title), element)));
  let isLoaded = false;
  return panel('', content, async () =>
    loadCalls(id, await rangeOf(), (calls, { callers }, isComplete) => {
      onCalls(callers);
      for (const { own, other, show } of sides) {
        const near = byHealth(calls.filter((call) => isAt(call[own], id)));
        const rows = near.map((call) => () => [vertexLabel(call[other]), ...callCells(call)]);
        if (isComplete || (!isLoaded && near.length > 0)) show(rows, { Name: '', ...callColumns(near) });
      }
      isLoaded ||= isComplete;
    }),
  );
}
