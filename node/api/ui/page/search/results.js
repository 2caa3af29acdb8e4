/** The rows of a search: its traces or their matching spans, the names of traces without a root, and the rows as a file. */

/** @import { MatchedSpan } from './matched.js' */
import { saveFile } from '../components/download.js';
import { fetchJson, hasRoot, traceSeconds } from '../core/api_client.js';
import { msOf } from '../core/format.js';
import { maxOf, minOf } from '../core/lists.js';
import { SERVICE } from '../core/metrics.js';
import { FAILURE, FAILURE_REASON } from '../core/requests.js';
import { RUNNING } from '../core/running.js';
import { literal } from '../core/traceql.js';
import { textOf } from '../trace/spans.js';
import { cellOf, csv, resultKey } from './columns.js';

/** The ids of one search, whose URL has to pass proxies. */
const IDS_MAX = 100;
/** The running spans of one trace that are marked. */
const RUNNING_MAX = 20;

/**
 * A trace, or one of its matching spans.
 * @typedef {object} Found
 * @property {string} id Of the trace
 * @property {number} startMs
 * @property {number} seconds
 * @property {string} service
 * @property {string} name
 * @property {number} spans
 * @property {number} errors
 * @property {string[]} services
 * @property {string} [span] The id of the longest match
 * @property {MatchedSpan[]} matched The longest first
 * @property {number} matches All of them, also those that were not returned
 * @property {string[]} [running] The ids of the trace's spans that have no end yet
 * @property {Found} [trace] Only a span has it
 */

/** @param {any} trace @returns {Found} */
export function foundOf(trace) {
  const { traceID: id, startTimeUnixNano, rootServiceName: service = '', rootTraceName: name = '', serviceStats = {}, spanSets = [] } = trace;
  /** @type {[string, { spanCount?: number, errorCount?: number }][]} */
  const stats = Object.entries(serviceStats);
  stats.sort(([, a], [, b]) => (b.spanCount ?? 0) - (a.spanCount ?? 0));
  /** @type {{ spans?: MatchedSpan[], matched?: number }[]} */
  const sets = spanSets;
  const matched = sets.flatMap(({ spans = [] }) => spans).sort((a, b) => Number(b.durationNanos ?? 0) - Number(a.durationNanos ?? 0));
  return {
    id,
    startMs: msOf(startTimeUnixNano),
    seconds: Math.max(traceSeconds(trace), Number(matched[0]?.durationNanos ?? 0) / 1e9),
    service,
    name,
    spans: stats.reduce((total, [, one]) => total + (one.spanCount ?? 0), 0),
    errors: stats.reduce((total, [, one]) => total + (one.errorCount ?? 0), 0),
    services: stats.map(([name]) => name),
    span: matched[0]?.spanID,
    matched,
    matches: sets.reduce((total, set) => total + (set.matched ?? 0), 0),
  };
}

/** The chosen columns, and the fields that every row of a span needs unless a column has their key. @param {string[]} columns */
export const spanFields = (columns) => [
  ...columns,
  ...[SERVICE, FAILURE_REASON].filter((field) => !columns.map(resultKey).includes(resultKey(field))),
];

/** @param {Found} trace @returns {Found[]} */
export const spansOf = (trace) =>
  trace.matched.map((span) => ({
    ...trace,
    trace,
    startMs: msOf(span.startTimeUnixNano),
    seconds: Number(span.durationNanos ?? 0) / 1e9,
    service: textOf(span.attributes, 'service.name'),
    name: span.name ?? '',
    errors: Number(!!textOf(span.attributes, FAILURE_REASON)),
    span: span.spanID,
    matched: [span],
  }));

/**
 * The traces among some that a query finds, by id.
 * @param {Found[]} traces
 * @param {(ids: string) => string} queryFor Gets the condition on the ids
 * @param {Record<string, string | number>} [params]
 */
export async function searchAmong(traces, queryFor, params) {
  /** @type {Map<string, Found>} */
  const found = new Map();
  for (let at = 0; at < traces.length; at += IDS_MAX) {
    const some = traces.slice(at, at + IDS_MAX);
    const start = Math.floor(minOf(some.map(({ startMs }) => startMs / 1000)));
    const end = Math.floor(maxOf(some.map(({ startMs, seconds }) => startMs / 1000 + Math.min(seconds, 60)))) + 1;
    const q = queryFor(`trace:id =~ ${literal(some.map(({ id }) => id.padStart(32, '0')).join('|'))}`);
    /** @type {{ traces?: any[] }} */
    const answer = await fetchJson('/api/search', { q, limit: some.length, spss: 1, ...(!params?.since && { start, end }), ...params });
    for (const trace of (answer.traces ?? []).map(foundOf)) found.set(trace.id, trace);
  }
  return found;
}

/** Names the traces without a root by their earliest topmost span. @param {Found[]} traces */
export async function nameByTopmost(traces) {
  const topmost = await searchAmong(traces.filter(({ service }) => !hasRoot(service)), (ids) => `{ ${ids} && parent = nil } | select(${SERVICE})`);
  for (const trace of traces) {
    const found = topmost.get(trace.id);
    for (const { service, name } of found ? spansOf(found) : []) Object.assign(trace, { service, name });
  }
}

/** A search counts the spans with the status error. This counts the failed ones instead, as all other screens do. @param {Found[]} traces */
export async function countFailures(traces) {
  const failed = await searchAmong(traces, (ids) => `{ ${ids} && ${FAILURE} }`);
  for (const trace of traces) trace.errors = failed.get(trace.id)?.matches ?? 0;
}

/** Notes the spans that are still running, whose durations are only their times so far. @param {Found[]} traces */
export async function markRunning(traces) {
  const found = await searchAmong(traces, (ids) => `{ ${ids} && ${RUNNING} }`, { spss: RUNNING_MAX });
  for (const trace of traces) trace.running = found.get(trace.id)?.matched.map(({ spanID }) => spanID);
}

/** Has the browser save the rows. @param {Found[]} rows @param {string[]} [columns] Only rows of spans have them */
export function download(rows, columns) {
  const heads = columns ? ['span_id', 'failed', 'trace_service', 'trace_name', ...columns] : ['spans', 'errors'];
  const lines = rows.map((row) => {
    const { startMs, service, name, seconds, id, span = '', spans, errors, trace = row } = row;
    const more = columns ? [span, errors, trace.service, trace.name, ...columns.map((field) => cellOf(row, field))] : [spans, errors];
    return [new Date(startMs).toISOString(), service, name, Number((seconds * 1000).toFixed(6)), id, ...more];
  });
  // The byte order mark makes spreadsheets read UTF-8.
  const text = `\uFEFF${csv([['start', 'service', 'name', 'duration_ms', 'trace_id', ...heads], ...lines])}`;
  saveFile(columns ? 'spans.csv' : 'traces.csv', 'text/csv', text);
}
