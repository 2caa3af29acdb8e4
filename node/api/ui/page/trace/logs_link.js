/** Fills the placeholders of the setting `query.ui_logs_url` for one span. Pure. */

import { idOf, msOf } from '../core/format.js';
import { plainText } from './attribute_value.js';

/** Added on both sides of the span: log lines are stamped by other clocks, often on arrival. */
const MARGIN_MS = 60_000;

/**
 * Values are percent-encoded. Other braces stay, since LogQL and JSON have their own.
 * @param {string} pattern
 * @param {import('./spans.js').Span} span
 * @param {string} [tenant]
 */
export function logsUrl(pattern, { sent, resource, service }, tenant = '') {
  const start = msOf(sent.startTimeUnixNano);
  const [from, to] = [start - MARGIN_MS, Math.max(start, msOf(sent.endTimeUnixNano)) + MARGIN_MS];
  /** @type {Record<string, string | number>} */
  const values = {
    trace_id: idOf(sent.traceId),
    span_id: idOf(sent.spanId),
    service,
    tenant,
    start_ms: from,
    end_ms: to,
    start_iso: new Date(from).toISOString(),
    end_iso: new Date(to).toISOString(),
  };
  return pattern.replace(/\{(?:(span|resource)\.)?([\w./-]+)\}/g, (whole, scope, name) => {
    if (!scope) return Object.hasOwn(values, name) ? encodeURIComponent(values[name]) : whole;
    const { attributes } = scope === 'span' ? sent : resource;
    return encodeURIComponent(plainText(attributes?.find(({ key }) => key === name)?.value));
  });
}
