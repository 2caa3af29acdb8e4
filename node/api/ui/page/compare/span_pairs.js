/**
 * Merges two traces into one tree by pairing their spans. Pure.
 *
 * Spans are paired as the node pairs them when it compares traces, by service, name and kind and preferably below the same
 * parent, in the order of the tree; the node's changes of a span then belong to the same row.
 */

/** @import { Row } from '../trace/tree.js' */
import { Pool } from '../core/lists.js';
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

/** Maps each paired row to its partner, in both directions. @param {Row[]} a @param {Row[]} b */
function partnersOf(a, b) {
  const alike = Map.groupBy([...a, ...b], ({ span }) => `${span.service}\n${span.name}\n${span.sent.kind}`);
  /** Numbers stand for the names, so that a parent's long name is not copied for each child. @type {Map<Row | undefined, number>} */
  const identities = new Map([...alike.values()].flatMap((rows, identity) => rows.map((row) => [row, identity])));
  /** @param {Row} row */
  const withParent = (row) => `${identities.get(row)} ${identities.get(row.parent)}`;
  /** @type {Pool<Row>} */
  const unpaired = new Pool();
  for (const row of a) unpaired.add(row, [identities.get(row), withParent(row)]);
  /** @type {Map<Row, Row>} */
  const partners = new Map();
  for (const row of b) {
    const partner = (row.parent && unpaired.takeOldest(withParent(row))) ?? unpaired.takeOldest(identities.get(row));
    if (partner) partners.set(row, partner).set(partner, row);
  }
  return partners;
}

/**
 * The tree of `b`, plus each span that only `a` has, inserted below its parent's partner and after its sibling's partner.
 * @param {Row[]} a Plain rows, without groups or missing parents.
 * @param {Row[]} b
 * @returns {Pair[]} Each after its parent.
 */
export function pairs(a, b) {
  const partners = partnersOf(a, b);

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
