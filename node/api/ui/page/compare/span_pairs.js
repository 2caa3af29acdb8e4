/**
 * Merges two traces into one tree by pairing their spans. Pure.
 *
 * Spans are paired as the node pairs them when it compares traces, by service, name and kind and preferably below the same
 * parent, in the order of the tree; the node's changes of a span then belong to the same row.
 */

/** @import { Row } from '../trace/tree.js' */
import { topOf } from '../trace/tree.js';

/**
 * @typedef {object} Pair
 * @property {Row} [a] Absent if only B has the span.
 * @property {Row} [b]
 * @property {import('../trace/spans.js').Span} span The span of B, or else of A.
 * @property {Pair} [parent]
 * @property {number} depth
 * @property {number} more How much longer the span took in B.
 * @property {number} own The same for its self time.
 */

/** @param {Row} [row] */
const selfTime = (row) => row?.span.selfTime ?? (row?.span.duration || 0);

/** The key by which spans are paired. @param {Row} [row] */
const identity = (row) => row && `${row.span.service}\n${row.span.name}\n${row.span.sent.kind}`;

/**
 * The tree of `b`, plus each span that only `a` has, inserted below its parent's partner and after its sibling's partner.
 * @param {Row[]} a Plain rows, without groups or missing parents.
 * @param {Row[]} b
 * @returns {Pair[]} Each after its parent.
 */
export function pairs(a, b) {
  const alike = Map.groupBy(a, identity);
  /** Maps each paired row to its partner, in both directions. @type {Map<Row, Row>} */
  const partners = new Map();
  for (const row of b) {
    const left = alike.get(identity(row)) ?? [];
    const sameParent = row.parent ? left.findIndex(({ parent }) => identity(parent) === identity(row.parent)) : 0;
    const [partner] = left.splice(Math.max(0, sameParent), 1);
    if (partner) partners.set(row, partner).set(partner, row);
  }

  /** @param {Pair | undefined} parent @param {Row | undefined} a @param {Row} [b] @returns {any} */
  const pairOf = (parent, a, b) => {
    const more = (b?.span.duration || 0) - (a?.span.duration || 0);
    return { a, b, span: (b ?? a)?.span, parent, depth: parent ? parent.depth + 1 : 0, more, own: selfTime(b) - selfTime(a) };
  };

  /**
   * Rows of `b` in order, each followed by those that only `a` has.
   * @param {Row[]} ofA
   * @param {Row[]} ofB
   * @param {Pair} [parent]
   * @returns {Pair[]}
   */
  function merged(ofA, ofB, parent) {
    const siblings = new Set(ofB);
    /** @type {Row | undefined} */
    let before;
    const alone = Map.groupBy(ofA, (row) => {
      const partner = partners.get(row);
      if (partner && siblings.has(partner)) before = partner;
      return partner ? null : before;
    });
    return [undefined, ...ofB].flatMap((row) => [
      ...(row ? [pairOf(parent, partners.get(row), row)] : []),
      ...(alone.get(row) ?? []).map((each) => pairOf(parent, each)),
    ]);
  }

  /** @type {Pair[]} */
  const all = [];
  /** @type {Pair[]} The next one last. */
  const stack = merged(topOf(a), topOf(b)).reverse();
  for (let next = stack.pop(); next; next = stack.pop()) {
    all.push(next);
    for (const child of merged(next.a?.children ?? [], next.b?.children ?? [], next).reverse()) stack.push(child);
  }
  return all;
}
