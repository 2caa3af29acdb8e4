/**
 * Small traces for the tests: one line per span.
 */

import { toTrace } from '../page/trace/spans.js';
import { toRows } from '../page/trace/tree.js';

/** @import { Sent } from "../page/trace/spans.js" */

const BASE = 1_797_801_262_350_036_100n;

/** Base64 of an eight-byte id that ends with these characters.
 * @param {string} id */
export const idOf = (id) => btoa(id.padStart(8, '\0'));

/**
 * Reads `id parent service name from-to [!]`, times in milliseconds, "-" for no parent; "!" is an error.
 *
 * @param {string} lines
 */
export function answer(lines) {
  /** @type {Map<string, Sent[]>} */
  const services = new Map();
  for (const line of lines.trim().split('\n')) {
    const [id, parent, service, name, times, failed] = line.trim().split(/\s+/);
    const [from, to] = times.split('-').map((part) => String(BASE + BigInt(Math.round(Number(part) * 1e6))));
    const spans = services.get(service) ?? [];
    services.set(service, spans);
    spans.push({
      traceId: btoa('0123456789abcdef'),
      spanId: idOf(id),
      name,
      startTimeUnixNano: from,
      endTimeUnixNano: to,
      ...(parent !== '-' && { parentSpanId: idOf(parent) }),
      ...(failed && { attributes: [{ key: 'span:failure', value: { stringValue: 'error status' } }] }),
    });
  }
  const resourceSpans = [...services].map(([service, spans]) => ({
    resource: { attributes: [{ key: 'service.name', value: { stringValue: service } }] },
    scopeSpans: [{ spans }],
  }));
  return { resourceSpans };
}

/**
 * The rows of a trace.
 *
 * @param {string} lines
 * @param {{isPlain?: boolean}} [options]
 */
export const load = (lines, options) => toRows(toTrace(answer(lines)).spans, options);

/**
 * The row that shows the span with this id.
 *
 * @param {ReturnType<typeof load>} rows
 * @param {string} id
 */
export function rowOf(rows, id) {
  const row = rows.find(({ kind, span }) => kind === 0 && span.sent.spanId === idOf(id));
  if (!row) throw new Error(`no row of ${id}`);
  return row;
}
