/**
 * Lists the spans of a query, the slowest first. A search orders whole traces, so each page is a band of durations with so few spans that
 * one search returns them all.
 */

/** @import { Window } from '../core/url_state.js' */
/** @import { Batch, Pager } from './listing.js' */
import { minOf } from '../core/lists.js';
import { measure } from '../core/requests.js';
import { inSameSpan } from './filters.js';

/**
 * About the duration in nanoseconds of the slowest matching span of the `limit`th trace; 0 if fewer traces match.
 * @param {string} query
 * @param {Window} window
 * @param {number} limit
 */
async function guessFloor(query, window, limit) {
  /** @param {string} q */
  const seriesOf = async (q) => (await measure(q, window, { isWeighted: false })).series;
  const buckets = await seriesOf(`${query} | histogram_over_time(duration)`);
  let above = 0;
  const lowest = buckets.sort((a, b) => b.labels.__bucket - a.labels.__bucket).find(({ value = 0 }) => (above += value) >= limit);
  if (!lowest) return 0;
  const floor = Math.floor((lowest.labels.__bucket * 1e9) / 2);
  const series = await seriesOf(`${inSameSpan(query, `duration >= ${floor}ns`)} | max_over_time(duration) by (trace:id) | topk(${limit})`);
  return series.length < limit ? floor : Math.round(minOf(series.map(({ value = 0 }) => value * 1e9)));
}

/** @param {Batch} batch */
function medianNanos({ traces }) {
  const nanos = traces.flatMap(({ matched }) => matched.map(({ durationNanos = 0 }) => Number(durationNanos))).sort((a, b) => a - b);
  return nanos[nanos.length >> 1];
}

/**
 * @param {string} query
 * @param {Window} window
 * @param {number} limit Traces
 * @param {(query: string, after?: Pager) => Pager} pagesOf The pages of a search, followed by others
 * @param {number} [belowNanos] The floor of the band before
 * @returns {Pager}
 */
export const slowestSpans = (query, window, limit, pagesOf, belowNanos) => async () => {
  const rest = belowNanos === undefined ? query : inSameSpan(query, `duration < ${belowNanos}ns`);
  for (let floor = await guessFloor(rest, window, limit); ; ) {
    const { batches: [above], next } = await pagesOf(floor > 0 ? inSameSpan(rest, `duration > ${floor}ns`) : rest)();
    const isWhole = !next && above.traces.every(({ matched, matches }) => matched.length >= matches);
    // A search that has stopped at a limit would stop again.
    if (isWhole || above.lack || medianNanos(above) === 0) {
      if (floor === 0) return { batches: [above], next };
      // Any number of spans may tie at the floor.
      const tied = await pagesOf(inSameSpan(query, `duration = ${floor}ns`), slowestSpans(query, window, limit, pagesOf, floor))();
      return { batches: [above, ...tied.batches], next: tied.next };
    }
    floor = medianNanos(above);
  }
};
