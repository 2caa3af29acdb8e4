/**
 * Follows span links from one trace, hop by hop: to the traces that caused it, and to those that it caused. The store is
 * passed in, so this module makes no request.
 *
 * Each trace is visited once, so links to itself and cycles end. A bound that is met becomes a note below the trace that met it.
 */

/** @import { Span, Trace } from './spans.js' */
import { count, counted, idOf } from '../core/format.js';
import { nanosSince } from './spans.js';

/** Bounds of each direction: hops, traces of one hop, and the spans after which no further trace is loaded. */
export const [HOPS_MAX, HOP_TRACES_MAX, SPANS_MAX] = [5, 50, 50_000];
/** Traces that are loaded at a time. */
const BATCH = 5;
/** So many neighbours of one service and name share a row. */
const FOLDED_MIN = 3;

/**
 * @typedef {object} Hop A trace, with the link by which it was reached.
 * @property {string} id
 * @property {Trace} trace Without spans if the store lacks it.
 * @property {Span} [span] Its end of that link.
 * @property {number} wait Nanoseconds from the linked span's end to the linking span's start; NaN if either is unknown.
 * @property {number} [waitEnd] Nanoseconds since the first trace's start.
 * @property {Hop[]} next The traces one hop further.
 * @property {string} [note] The bound that was met here.
 */

/**
 * @typedef {object} Store
 * @property {(id: string) => Promise<Trace>} load
 * @property {(hops: Hop[]) => Promise<string[]>} linking Ids of traces that link to these; more than a hop may have, if there are.
 */

/** The links of a trace to other traces. @param {Trace} trace */
export const linksOf = ({ spans }) =>
  spans.flatMap((span) =>
    (span.sent.links ?? [])
      .filter(({ traceId }) => traceId && traceId !== span.sent.traceId)
      .map((link) => ({ span, id: idOf(link.traceId), spanId: link.spanId })),
  );

/** @param {Trace} trace */
const newIndex = (trace) => ({
  spansById: new Map(trace.spans.map((span) => [span.sent.spanId, span])),
  linksByTrace: Map.groupBy(linksOf(trace), ({ id }) => id),
});

/** A trace is compared with each one of the next hop, and indexed once for all. @type {WeakMap<Trace, ReturnType<typeof newIndex>>} */
const indexes = new WeakMap();

/** @param {Trace} trace */
function indexOf(trace) {
  const index = indexes.get(trace) ?? newIndex(trace);
  indexes.set(trace, index);
  return index;
}

/** The link with the longest wait from one trace to another. @param {Pick<Hop, 'trace'>} from @param {Pick<Hop, 'id' | 'trace'>} to */
function linkBetween(from, to) {
  const offset = nanosSince(to.trace.base)(from.trace.base);
  const links = (indexOf(from.trace).linksByTrace.get(to.id) ?? []).map(({ span: linking, spanId }) => {
    const linked = indexOf(to.trace).spansById.get(spanId);
    const wait = linked && linked.duration >= 0 ? Math.max(0, offset + linking.start - linked.end) : NaN;
    return { linking, linked, wait, base: from.trace.base };
  });
  return links.sort((a, b) => (b.wait || 0) - (a.wait || 0))[0];
}

/**
 * @typedef {object} Direction
 * @property {(frontier: Hop[], store: Store) => string[] | Promise<string[]>} ids The traces one hop further.
 * @property {(near: Hop, far: Pick<Hop, 'id' | 'trace'>) => ReturnType<typeof linkBetween>} link
 * @property {'linked' | 'linking'} end The further trace's end of a link.
 * @property {(traces: number) => string} more Names the traces beyond a bound.
 */

/** @type {Record<'causes' | 'effects', Direction>} */
const DIRECTIONS = {
  causes: {
    ids: (frontier) => frontier.flatMap(({ trace }) => linksOf(trace).map(({ id }) => id)),
    link: linkBetween,
    end: 'linked',
    more: (traces) => counted(traces, 'more trace'),
  },
  effects: {
    ids: (frontier, store) => store.linking(frontier),
    link: (near, far) => linkBetween(far, near),
    end: 'linking',
    more: () => 'More traces',
  },
};

/** @param {Pick<Hop, 'trace'>[]} traces */
const spansOf = (traces) => traces.reduce((sum, { trace }) => sum + trace.spans.length, 0);

/** Loads traces in batches, until they have `spansMax` spans. @param {string[]} ids @param {Store} store @param {number} spansMax */
async function loadWithin(ids, store, spansMax) {
  /** @type {Pick<Hop, 'id' | 'trace'>[]} */
  const loaded = [];
  while (loaded.length < ids.length && spansOf(loaded) < spansMax) {
    const batch = ids.slice(loaded.length, loaded.length + BATCH);
    loaded.push(...(await Promise.all(batch.map(async (id) => ({ id, trace: await store.load(id) })))));
  }
  return loaded;
}

/**
 * Puts a trace behind the first trace of the frontier with which it has a link, and returns its hop, or none.
 * @param {Pick<Hop, 'id' | 'trace'>} far @param {Hop[]} frontier @param {Direction} direction @param {Trace} first
 * @returns {Hop[]}
 */
function attach(far, frontier, direction, first) {
  for (const near of frontier) {
    const link = direction.link(near, far);
    if (!link) continue;
    const waitEnd = nanosSince(first.base)(link.base) + link.linking.start;
    const hop = { ...far, span: link[direction.end], wait: link.wait, waitEnd, next: [] };
    near.next.push(hop);
    return [hop];
  }
  return [];
}

/**
 * The tree of a trace's causes or effects.
 * @param {Trace} first
 * @param {keyof typeof DIRECTIONS} name
 * @param {Store} store
 * @returns {Promise<Hop>}
 */
export async function follow(first, name, store) {
  const direction = DIRECTIONS[name];
  /** @type {Hop} */
  const root = { id: idOf(first.spans[0].sent.traceId), trace: first, wait: NaN, next: [] };
  const seen = new Set([root.id]);
  let spansLeft = SPANS_MAX;
  for (let [hops, frontier] = [0, [root]]; frontier.length > 0; hops += 1) {
    const ids = [...new Set(await direction.ids(frontier, store))].filter((id) => !seen.has(id));
    const wanted = ids.slice(0, hops < HOPS_MAX ? HOP_TRACES_MAX : 0);
    const loaded = await loadWithin(wanted, store, spansLeft);
    loaded.forEach(({ id }) => seen.add(id));
    spansLeft -= spansOf(loaded);
    if (loaded.length < ids.length) {
      const size = loaded.length < wanted.length ? `${count(SPANS_MAX)} spans` : `${HOP_TRACES_MAX} traces a hop`;
      const bound = hops === HOPS_MAX ? `${HOPS_MAX} hops` : size;
      frontier[0].note = `${direction.more(ids.length - loaded.length)} not followed: the bound is ${bound}`;
    }
    frontier = loaded.flatMap((far) => attach(far, frontier, direction, first)).filter(({ trace }) => trace.spans.length > 0);
  }
  return root;
}

/** @typedef {{ hops: Hop[], depth: number, isOpen?: boolean, note?: string }} LinkedRow One trace, a batch of them, or a note. */

/**
 * The rows beyond some traces, the oldest first. The rows beyond a folded batch are those of all its traces.
 * @param {Hop[]} near
 * @param {Set<Hop>} opened The first traces of unfolded batches
 * @param {boolean} [isUpwards] Further hops stand above their trace, so that time runs downwards among causes too.
 * @param {number} [depth]
 * @returns {LinkedRow[]}
 */
export function rowsBeyond(near, opened, isUpwards = false, depth = 1) {
  /** @param {LinkedRow[]} nearer @param {LinkedRow[]} further */
  const inOrder = (nearer, further) => (isUpwards ? [...further, ...nearer] : [...nearer, ...further]);
  /** @param {Hop[]} hops */
  const folded = (hops) => inOrder([{ hops, depth }], rowsBeyond(hops, opened, isUpwards, depth + 1));
  const next = near.flatMap((hop) => hop.next).sort((a, b) => Number(a.trace.base) - Number(b.trace.base));
  const alike = Map.groupBy(next, ({ span, trace }) => `${trace.spans.length > 0}\n${span?.service}\n${span?.name}`);
  const rows = [...alike.values()].flatMap((hops) => {
    if (hops.length >= FOLDED_MIN && !opened.has(hops[0])) return folded(hops);
    const members = hops.flatMap((hop) => folded([hop]));
    return hops.length < FOLDED_MIN ? members : [{ hops, depth, isOpen: true }, ...members];
  });
  const notes = near.flatMap(({ note }) => (note ? [{ hops: [], depth, note }] : []));
  return inOrder(rows, notes);
}
