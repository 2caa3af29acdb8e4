/**
 * The critical path: the spans that the end of the trace waited for. Pure.
 *
 * From the end of the root backwards: a span waited for the child that ended last before that moment, and before the
 * start of that child for the one that ended last before it, and so on; time that no child covers is the span's own time.
 * Clocks of two hosts differ, so a child that ends up to a thousandth of the trace later still counts as before.
 */

/** @import { Row } from './tree.js' */
import { ALIKE, rootOf, SPAN } from './tree.js';

const TOLERANCE = 0.001;

/**
 * @typedef {object} CriticalPath
 * @property {Map<Row, number[]>} own From, to, from, to… in nanoseconds, latest first: the span's own time.
 * @property {Map<Row, number[]>} whole From and to: the span's time on the path, including its descendants.
 * @property {string} reason Why there is no path; "" if there is one.
 */

/** @param {Row[]} rows @returns {CriticalPath} */
export function criticalPath(rows) {
  /** @type {CriticalPath} */
  const path = { own: new Map(), whole: new Map(), reason: '' };
  const root = rootOf(rows);
  if (!root) return { ...path, reason: 'the root span is not here' };
  if (root.span.soFar !== undefined) return { ...path, reason: 'the root span has not ended' };
  if (!(root.span.duration > 0)) return { ...path, reason: 'the root span has no duration' };

  const timed = rows.filter(({ kind, span }) => kind === SPAN && span.duration > 0).sort((a, b) => b.span.end - a.span.end);
  // Groups of similar spans are replaced by their members.
  const latest = Map.groupBy(timed, ({ parent }) => (parent?.kind === ALIKE ? parent.parent : parent));
  const tolerance = TOLERANCE * root.span.duration;
  /** @type {[Row, number][]} */
  const stack = [[root, root.span.end]];
  for (let step = stack.pop(); step; step = stack.pop()) {
    const [row, until] = step;
    const from = row.span.start;
    /** @type {number[]} */
    const own = [];
    let moment = until;
    for (const child of latest.get(row) ?? []) {
      const { start, end } = child.span;
      if (end <= from || moment <= from) break;
      if (end > moment + tolerance || start >= moment) continue;
      const waited = Math.min(end, moment);
      if (waited < moment) own.push(waited, moment);
      stack.push([child, waited]);
      moment = Math.max(start, from);
    }
    if (moment > from) own.push(from, moment);
    path.own.set(row, own);
    path.whole.set(row, [from, until]);
  }
  return path;
}
