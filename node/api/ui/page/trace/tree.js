/**
 * The rows of a trace: its spans in the order of their tree, siblings by start, name and span id, as the node numbers
 * them when it compares two traces. Pure.
 *
 * Two kinds of rows stand for no span: a missing parent, above its children, and five or more similar leaves of
 * one parent, which are one row until it is opened. Rows are in preorder, so a row's descendants are the `size - 1` rows
 * after it, and a closed subtree is skipped in one step. Ids that occur twice and spans that are their own ancestors
 * occur only in malformed traces; each span still has exactly one row.
 */

/** @import { Span } from './spans.js' */
import { isStep } from '../agents/model_calls.js';

/**
 * @typedef {object} Row
 * @property {number} kind SPAN, MISSING or ALIKE.
 * @property {Span} span For MISSING and ALIKE, the first child's span.
 * @property {Row[]} children
 * @property {Row} [parent] None at the top.
 * @property {number} at The row's index.
 * @property {number} size Rows of the subtree, the row included.
 * @property {number} depth 0 at the top.
 */

export const [SPAN, MISSING, ALIKE] = [0, 1, 2];
const ALIKE_MIN = 5;
/** A leaf keeps its own row if it took this many times the median of its group, and this part of the group's total. */
const [OUTLIER_FACTOR, OUTLIER_PART] = [5, 0.1];
/** Clock skew is reported if it exceeds this fraction of the trace's duration. */
const SKEW_MIN = 0.001;

/**
 * `isPlain`: only rows of spans; a span with a missing parent is at the top.
 * @param {Span[]} spans
 * @param {{isPlain?: boolean}} [options]
 * @returns {Row[]}
 */
export function toRows(spans, { isPlain = false } = {}) {
  /** @param {number} kind @param {Span} span @param {Row[]} [children] @returns {Row} */
  const row = (kind, span, children = []) => ({ kind, span, children, at: 0, size: 1, depth: 0 });
  const all = spans.toSorted(inOrder).map((span) => row(SPAN, span));
  /** @type {Map<string, Row>} */
  const byId = new Map();
  for (const each of all) if (!byId.has(each.span.sent.spanId)) byId.set(each.span.sent.spanId, each);
  /** @type {Row[]} */
  const top = [];
  for (const each of all) {
    const id = each.span.sent.parentSpanId;
    if (id && !byId.has(id) && !isPlain) {
      const missing = row(MISSING, each.span);
      byId.set(id, missing);
      top.push(missing);
    }
    const parent = id ? byId.get(id) : undefined;
    (parent && parent !== each ? parent.children : top).push(each);
  }

  /** Moves similar leaves below a group row, at the position of the first. @param {Row[]} children */
  function grouped(children) {
    if (isPlain || children.length < ALIKE_MIN) return children;
    // An agent's steps keep their order: no group contains one or reaches across one.
    let steps = 0;
    const alike = Map.groupBy(children, ({ span, children: { length } }) => {
      if (isStep(span)) steps += 1;
      else if (length === 0 && span.soFar === undefined) return `${steps}\n${span.service}\n${span.name}\n${span.isFailed}`;
      return '';
    });
    const group = new Map(
      [...alike].flatMap(([key, all]) => {
        const leaves = key && all.length >= ALIKE_MIN ? withoutOutliers(all) : [];
        return leaves.length >= ALIKE_MIN ? leaves.map((leaf, at) => [leaf, at === 0 ? [row(ALIKE, leaf.span, leaves)] : []]) : [];
      }),
    );
    return children.flatMap((child) => group.get(child) ?? child);
  }

  /** @type {Row[]} */
  const rows = [];
  const placed = new Set();
  // Rows that are unreachable from the top form cycles and become top rows.
  for (const first of [...top, ...all]) {
    /** @type {[Row, Row?][]} */
    const stack = [[first]];
    for (let next = stack.pop(); next; next = stack.pop()) {
      const [each, parent] = next;
      if (placed.has(each)) continue;
      placed.add(each);
      each.at = rows.push(each) - 1;
      if (parent) Object.assign(each, { parent, depth: parent.depth + 1 });
      // A child that has its row already closes a cycle, which would make every walk over children endless.
      if (each.kind !== ALIKE) each.children = grouped(each.children.filter((child) => !placed.has(child)));
      for (const child of each.children.toReversed()) stack.push([child, each]);
    }
  }
  for (const { parent, size } of rows.toReversed()) if (parent) parent.size += size;
  return rows;
}

/** @param {Row[]} leaves */
function withoutOutliers(leaves) {
  const durations = Float64Array.from(leaves, ({ span }) => span.duration || 0).sort();
  const limit = Math.max(OUTLIER_FACTOR * durations[leaves.length >> 1], OUTLIER_PART * durations.reduce((sum, one) => sum + one));
  return leaves.filter(({ span }) => !(span.duration > limit));
}

/**
 * Order of siblings. Names are compared as UTF-16 here and as UTF-8 by the node, which differs for emoji only.
 * @param {Span} a
 * @param {Span} b
 */
function inOrder(a, b) {
  if (a.start !== b.start) return a.start - b.start;
  if (a.name !== b.name) return a.name < b.name ? -1 : 1;
  const [idA, idB] = [atob(a.sent.spanId), atob(b.sent.spanId)];
  return idA < idB ? -1 : Number(idA > idB);
}

/**
 * The rows to show: all but those below a closed one.
 * @param {Row[]} rows
 * @param {(row: Row) => boolean} isClosed
 */
export function openRows(rows, isClosed) {
  const open = [];
  for (let at = 0; at < rows.length; at += isClosed(rows[at]) ? rows[at].size : 1) open.push(rows[at]);
  return open;
}

/** The first span without a parent id. @param {Row[]} rows */
export const rootOf = (rows) => topOf(rows).find(({ kind, span }) => kind === SPAN && !span.sent.parentSpanId);

/** Rows without a parent. @param {Row[]} rows */
export const topOf = (rows) => rows.filter(({ parent }) => !parent);

/**
 * The row of the parent span, skipping group rows, if there is one.
 * @param {Row} row
 * @returns {Row | undefined}
 */
export function parentOf({ parent }) {
  const above = parent?.kind === ALIKE ? parent.parent : parent;
  return above?.kind === SPAN ? above : undefined;
}

/**
 * The time range of a row. A group begins with its first span and ends with its last; a missing parent covers its children.
 * `took` is the time in which at least one of the spans was running.
 * @param {Row} row
 * @returns {{ from: number, to: number, took: number }} `took` is NaN where a span has no duration.
 */
export function extentOf({ kind, span, children }) {
  if (kind === SPAN) return { from: span.start, to: span.end, took: span.duration };
  let [to, took] = [span.start, 0];
  // Children are in the order of their starts.
  for (const {
    span: { start, end },
  } of children) {
    took += Math.max(0, end - Math.max(start, to));
    to = Math.max(to, end);
  }
  return { from: span.start, to, took };
}

/**
 * How much earlier than its parent a span began, which only clock skew can explain; 0 if it did not.
 * @param {Row} row
 * @param {number} length of the trace
 */
export function skewOf(row, length) {
  const parent = parentOf(row);
  if (row.kind !== SPAN || !parent || row.span.resource === parent.span.resource) return 0;
  const skew = parent.span.start - row.span.start;
  return skew > SKEW_MIN * length ? skew : 0;
}

/**
 * The row at the end of a path of numbers among siblings, as the node's comparison writes it.
 * @param {Row[]} top The top of plain rows, without groups or missing parents.
 * @param {number[]} path
 * @returns {Row | undefined}
 */
export function rowAt(top, path) {
  /** @type {Row | undefined} */
  let row;
  for (const [level, number] of path.entries()) row = (level === 0 ? top : row?.children)?.[number];
  return row;
}
