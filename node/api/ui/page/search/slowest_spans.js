/** Lists the slowest spans of a query. A search orders whole traces, so metrics first find the duration above which few traces have one. */

/** @import { Window } from '../core/url_state.js' */
import { minOf } from '../core/lists.js';
import { queryMetrics } from '../core/metrics.js';
import { inSameSpan } from './filters.js';

/**
 * The duration in nanoseconds of the slowest matching span of the `limit`th trace; 0 if fewer traces match.
 * @param {string} query
 * @param {Window} window
 * @param {number} limit
 */
async function threshold(query, { params }, limit) {
  const { series: buckets } = await queryMetrics(`${query} | histogram_over_time(duration)`, params);
  let above = 0;
  const lowest = buckets.sort((a, b) => b.labels.__bucket - a.labels.__bucket).find(({ value = 0 }) => (above += value) >= limit);
  const floor = Math.floor(((lowest?.labels.__bucket ?? 0) * 1e9) / 2);
  if (!lowest) return { nanos: 0, lack: '' };
  const q = `${inSameSpan(query, `duration >= ${floor}ns`)} | max_over_time(duration) by (trace:id) | topk(${limit})`;
  const { series, lack } = await queryMetrics(q, params);
  return { nanos: series.length < limit ? floor : Math.round(minOf(series.map(({ value = 0 }) => value * 1e9))), lack };
}

/**
 * @param {string} query
 * @param {Window} window
 * @param {number} limit Traces
 * @param {(query: string) => Promise<{ traces?: any[], lack: string }>} search
 */
export async function searchSlowestSpans(query, window, limit, search) {
  const { nanos, lack } = await threshold(query, window, limit);
  if (nanos === 0) return { ...(await search(query)), cursor: '' };
  // Any number of spans may tie at the threshold, and must not displace those above it.
  const [above, tied] = await Promise.all(['>', '='].map((operator) => search(inSameSpan(query, `duration ${operator} ${nanos}ns`))));
  return { traces: [...(tied.traces ?? []), ...(above.traces ?? [])].slice(-limit), cursor: '', lack: lack || above.lack };
}
