/** The same window of last week, as curves that fit the steps of the present. */

/** @import { Counts, Steps } from '../core/counts.js' */
import { endsOf, loadCounts } from '../core/counts.js';

const WEEK_SECONDS = 7 * 86_400;

/** @param {Parameters<typeof loadCounts>[0]} by @param {Counts} now @returns {Promise<Counts>} */
export const loadLastWeek = (by, { start, end, step, scope }) =>
  loadCounts(by, scope.between({ start: start - WEEK_SECONDS, end: end - WEEK_SECONDS }), { step, rows: 'false' });

/**
 * For each step of the present, last week's point at its middle. The node may have chosen longer steps for last week. The time before
 * its first request has no points, because it may lie before the retention. Pure.
 * @param {Steps & { length: number }} now With the number of its steps
 * @param {Steps} earlier
 * @param {number[]} requests By step of `earlier`
 * @param {(number | null)[]} points By step of `earlier`
 */
export function aligned(now, earlier, requests, points) {
  const first = requests.findIndex(Boolean);
  return endsOf(now, Array.from({ length: now.length })).map((endMs, at) => {
    const middle = (now.start + at * now.step + endMs / 1000) / 2;
    const index = Math.floor((middle - WEEK_SECONDS - earlier.start) / earlier.step);
    return index < first ? undefined : (points[index] ?? undefined);
  });
}
