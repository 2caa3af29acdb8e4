/** The critical path that the node has computed, by the rows of the timeline. Pure. */

/** @import { Row } from './tree.js' */
import { maxOf, minOf } from '../core/lists.js';
import { parentOf, rootOf, SPAN } from './tree.js';

/**
 * @typedef {object} CriticalPath
 * @property {Map<Row, number[]>} own From, to, from, to… in nanoseconds: the span's own time.
 * @property {Map<Row, number[]>} whole From and to: the span's time on the path, including its descendants.
 * @property {string} reason Why there is no path; "" if there is one.
 */

/** @param {Row[]} rows @returns {CriticalPath} */
export function criticalPath(rows) {
  /** @type {CriticalPath} */
  const path = { own: new Map(), whole: new Map(), reason: '' };
  if (rootOf(rows)?.span.soFar !== undefined) return { ...path, reason: 'the root span has not ended' };

  /** A callee's clock may differ, so its times are clamped. @param {Row} row @param {number[]} times */
  function extend(row, times) {
    const all = [...(path.whole.get(row) ?? []), ...times.map((time) => Math.min(row.span.end, Math.max(row.span.start, time)))];
    if (all.length > 0) path.whole.set(row, [minOf(all), maxOf(all)]);
  }

  for (const row of rows.toReversed()) {
    const own = row.kind === SPAN && row.span.critical?.map((offset) => row.span.start + offset);
    if (!own) continue;
    path.own.set(row, own);
    extend(row, [...own.slice(0, 1), ...own.slice(-1)]);
    const parent = parentOf(row);
    if (parent) extend(parent, path.whole.get(row) ?? []);
  }
  return path.own.size > 0 ? path : { ...path, reason: 'the root span has no duration' };
}
