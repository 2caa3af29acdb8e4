/**
 * Queries around one trace: baseline durations and the spans that exceed them, a usual trace, incoming links, and the spans that
 * a search had matched.
 *
 * A span is unusual above both the 95th percentile and twice the median. A slow span makes its ancestors slow too, so a span is
 * marked only if less than half of its excess time is explained by marked spans below it.
 */

/** @import { Series } from '../core/metrics.js' */
/** @import { ResourceSpans, Trace } from './spans.js' */
/** @import { Row } from './tree.js' */
import { fetchJson } from '../core/api_client.js';
import { idOf } from '../core/format.js';
import { BY_OPERATION, queryMetrics, operationOf } from '../core/metrics.js';
import { textOf } from './spans.js';
import { equals, rootIs } from '../core/traceql.js';
import { SPAN } from './tree.js';

/** @typedef {{p50: number, p95: number}} Usual Nanoseconds. */
/** @typedef {{ service: string, name: string }} Operation */

/** The baseline is one of these periods of ten minutes before the trace. */
const PERIOD = 600;
const PERIODS_AGO = [0, 1, 2, 3, 4, 5, 12, 24];
/** A usual trace and incoming links are searched within this time. */
const HOUR = 3600;
const FACTOR_MIN = 2;
/** A usual trace took as long as the median, give or take this fraction. */
const USUAL_PART = 0.15;

/** The key of an operation in `usualDurations`. @param {Operation} of */
export const operation = ({ service, name }) => `${service}\n${name}`;

/** From the hour before a trace to the hour after it, in seconds. @param {Trace} trace */
function around({ base, end }) {
  const start = Math.floor(Number(base) / 1e9);
  return { before: start - HOUR, start, after: start + Math.ceil(end / 1e9) + HOUR };
}

/**
 * Reads `quantile_over_time(duration, 0.5, 0.95) by (resource.service.name, name)`.
 * @param {Series[]} series
 * @returns {Map<string, Usual>}
 */
export function usualDurations(series) {
  /** @type {Map<string, Usual>} */
  const usual = new Map();
  for (const one of series) {
    const known = usual.get(operationOf(one)) ?? { p50: NaN, p95: NaN };
    known[Number(one.labels.p) > 0.9 ? 'p95' : 'p50'] = (one.value ?? NaN) * 1e9;
    usual.set(operationOf(one), known);
  }
  return usual;
}

/**
 * For each operation, the durations of the latest period in which it was not much slower than at its best. An incident thus does
 * not become its own baseline. Pure.
 * @param {Map<string, Usual>[]} periods Latest first
 * @returns {Map<string, Usual>}
 */
export function latestNormal(periods) {
  const names = new Set(periods.flatMap((period) => [...period.keys()]));
  return new Map(
    Array.from(names, (name) => {
      const all = periods.flatMap((period) => period.get(name) ?? []);
      // The very best of many periods may have had a single lucky request.
      const best = all.toSorted((a, b) => a.p95 - b.p95)[Number(all.length > 5)];
      return [name, all.find(({ p95 }) => p95 <= FACTOR_MIN * best.p95) ?? best];
    }),
  );
}

/**
 * How long the operations of such traces normally take.
 * @param {Trace} trace
 * @param {Operation} root
 */
export async function usualOf(trace, root) {
  const q = `{ ${rootIs(root)} } | quantile_over_time(duration, 0.5, 0.95) ${BY_OPERATION} with(extrapolate=true)`;
  const ends = PERIODS_AGO.map((ago) => around(trace).start - ago * PERIOD).filter((end) => end > PERIOD);
  const answers = await Promise.all(ends.map((end) => queryMetrics(q, { start: end - PERIOD, end })));
  return latestNormal(answers.map(({ series }) => usualDurations(series)));
}

/**
 * How many times their usual duration the unusual spans took.
 * @param {Row[]} rows
 * @param {Map<string, Usual>} usual
 */
export function unusualRows(rows, usual) {
  /** @type {Map<Row, number>} */
  const factors = new Map();
  // The summed excess time of the marked spans below each row.
  const explained = new Float64Array(rows.length);
  for (const row of rows.toReversed()) {
    const { at, kind, span, parent } = row;
    const { p50, p95 } = usual.get(operation(span)) ?? { p50: Infinity, p95: Infinity };
    const excess = span.duration - p50;
    if (kind === SPAN && span.duration > Math.max(p95, FACTOR_MIN * p50) && explained[at] < excess / 2) {
      factors.set(row, span.duration / p50);
      explained[at] = excess;
    }
    if (parent) explained[parent.at] += explained[at];
  }
  return factors;
}

/**
 * The id of another trace with this root that took about as long as the median. It has no error in any span, or else none in its root.
 * @param {Trace} trace
 * @param {Operation} root
 * @param {number} median Nanoseconds.
 * @returns {Promise<string | undefined>}
 */
export async function usualTrace(trace, root, median) {
  const [least, most] = [1 - USUAL_PART, 1 + USUAL_PART].map((part) => `${Math.round(median * part)}ns`);
  const roots = `{ nestedSetParent < 0 && ${rootIs(root)} && duration >= ${least} && duration <= ${most} && span:failed = false }`;
  const { before, after } = around(trace);
  /** @param {string} q */
  async function another(q) {
    /** @type {{ traces?: { traceID: string }[] }} */
    const { traces = [] } = await fetchJson('/api/search', { q, limit: 2, spss: 1, start: before, end: after });
    return traces.map(({ traceID }) => traceID.padStart(32, '0')).find((id) => id !== idOf(trace.spans[0]?.sent.traceId));
  }
  return (await another(`{ span:failed = true || status = error } !<< ${roots}`)) ?? another(roots);
}

/**
 * Spans that link to one of this trace.
 * @param {Trace} trace
 * @param {string} spanId
 * @returns {Promise<{ trace: string, span: string, text: string }[]>}
 */
export async function linksTo(trace, spanId) {
  const { start, after } = around(trace);
  const q = `{ ${equals('link:traceID', idOf(trace.spans[0]?.sent.traceId))} && ${equals('link:spanID', spanId)} } | select(resource.service.name)`;
  /** @type {{ traces?: { traceID: string, spanSets?: { spans: any[] }[] }[] }} */
  const { traces = [] } = await fetchJson('/api/search', { q, limit: 20, spss: 3, start, end: after });
  return traces.flatMap(({ traceID, spanSets }) =>
    (spanSets?.[0]?.spans ?? []).map(({ spanID, name = '', attributes }) => ({
      trace: traceID,
      span: spanID,
      text: `${textOf(attributes, 'service.name')} ${name}`.trim() || spanID,
    })),
  );
}

/**
 * Ids of the spans that a filter matches, as the trace has them.
 * @param {Trace} trace
 * @param {string} filter
 * @returns {Promise<Set<string>>}
 */
export async function matchesOf({ spans }, filter) {
  const answer = await fetchJson(`/api/v2/traces/${idOf(spans[0]?.sent.traceId)}`, { q: filter });
  /** @type {ResourceSpans[]} */
  const groups = answer.trace?.resourceSpans ?? [];
  return new Set(groups.flatMap(({ scopeSpans = [] }) => scopeSpans.flatMap(({ spans = [] }) => spans.map(({ spanId }) => spanId))));
}
