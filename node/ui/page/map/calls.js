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
import { el, table } from '../core/dom.js';
import { count, duration, percent } from '../core/format.js';
import { failedOf, keyOf, queryMetrics, SERVICE, total, valuesBy } from '../core/metrics.js';
import { equals, FAILED, serviceIs, withFilter } from '../core/traceql.js';
import { href } from '../core/url_state.js';

/** Calls with this share of errors or more are red. */
export const ERRORS_BAD = 0.05;
const NEIGHBOURS_MAX = 20;
const CALLER = `parent.${SERVICE}`;
const QUEUE = 'span.messaging.destination.name';
const ADDRESS = 'span.server.address';
/** Current and former semantic conventions. */
const [DB, OLD_DB] = ['span.db.system.name', 'span.db.system'];

/**
 * Each kind of call: its span filter, the labels that identify it besides the service, and a function from their values to both vertices.
 * @type {{ spans: string, by: string[], ends: (service: string, ...values: string[]) => string[] }[]}
 */
const KINDS = [
  { spans: `${CALLER} != ${SERVICE} && (kind != consumer || ${QUEUE} = nil)`, by: [CALLER], ends: (service, caller) => [caller, service] },
  {
    spans: `kind = client && (${DB} != nil || ${OLD_DB} != nil)`,
    by: [DB, OLD_DB, ADDRESS],
    ends: (service, system, old, address) => [service, address ? `${address}\t${system || old}` : `${system || old}\tdatabase`],
  },
  {
    spans: `(kind = producer || kind = consumer) && ${QUEUE} != nil`,
    by: [QUEUE, 'kind'],
    ends: (service, queue, kind) => (kind === 'producer' ? [service, `${queue}\tqueue`] : [`${queue}\tqueue`, service]),
  },
  {
    spans: `kind = client && ${ADDRESS} != nil && ${DB} = nil && ${OLD_DB} = nil && span.messaging.system = nil`,
    by: [ADDRESS],
    ends: (service, address) => [service, `${address}\toutside`],
  },
];

/**
 * The calls among the spans of a filter, the busiest first.
 * @param {string} filter
 * @param {Window} window
 * @returns {Promise<{ calls: Call[], lacks: string[] }>}
 */
export async function loadCalls(filter, { params }) {
  /** @type {string[]} */
  const lacks = [];
  /** @param {string} q */
  async function seriesOf(q) {
    const { series, lack } = await queryMetrics(q, params);
    lacks.push(lack);
    return series;
  }
  const loading = KINDS.map(async ({ spans, by, ends }) => {
    const [selected, names] = [withFilter(filter, spans), [SERVICE, ...by]];
    const key = keyOf(...names);
    const counts = await seriesOf(`${selected} | count_over_time() by (${names}, status)`);
    if (counts.length === 0) return [];
    const p95 = valuesBy(await seriesOf(`${selected} | quantile_over_time(duration, .95) by (${names})`), key);
    return Array.from(Map.groupBy(counts, key), ([id, group]) => {
      const { labels } = group[0];
      const [from, to] = ends(labels[SERVICE] ?? '', ...by.map((name) => labels[name] ?? ''));
      const q = names.map((name) => equals(name, labels[name])).reduce(withFilter, selected);
      return { from, to, q, calls: total(group), errors: total(failedOf(group)) / total(group), p95: (p95.get(id) ?? NaN) * 1e9 };
    });
  });
  // An address that a traced service serves is not an external dependency.
  const [answered, ...calls] = await Promise.all([seriesOf(`{ kind = server } | count_over_time() by (parent.${ADDRESS})`), ...loading]);
  const inside = new Set(answered.map(({ labels }) => `${Object.values(labels)[0]}\toutside`));
  const kept = calls.flat().filter(({ to }) => !inside.has(to));
  return { calls: kept.sort((a, b) => b.calls - a.calls), lacks };
}

/** @param {string} vertex */
export function vertexLabel(vertex) {
  const [name, type] = vertex.split('\t');
  return type ? [name, el('span.soft', ` ${type}`)] : el('a', { href: href({ service: name }) }, serviceLabel(name));
}

export const CALL_COLUMNS = { Calls: 'number', Errors: 'number', p95: 'number' };

/** @param {Call} call */
export const callCells = ({ q, calls, errors, p95 }) => [
  el('a', { href: href({ q }), title: 'Their traces' }, count(calls)),
  errors > 0 ? el(`a.${errors >= ERRORS_BAD ? 'error' : ''}`, { href: href({ q: withFilter(q, FAILED) }) }, percent(errors)) : '–',
  duration(p95),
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
      rows.length > 0 ? table('calls', { Name: '', ...CALL_COLUMNS }, rows) : el('p.soft', 'None in this window.'),
      all.length > rows.length && el('p.soft', `The ${rows.length} busiest of ${count(all.length)}.`),
    );
  }
  return [section('Called by', 'to', 'from'), section('Calls', 'from', 'to')];
}
