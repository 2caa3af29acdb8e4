/**
 * Layered graph layout of the map: a service's column is its longest path from the services without callers, so that calls lead to
 * the right. Pure.
 */

import { maxOf } from '../core/lists.js';

/**
 * @typedef {object} Call
 * @property {string} from
 * @property {string} to
 * @property {{ from?: string, to?: string }} [namespaces] Those of its ends that are services
 * @property {import('../core/scope.js').Scope} scope In which it was counted
 * @property {string} q Finds its spans
 * @property {string} failed Finds its failed spans
 * @property {number} calls
 * @property {number} errors A share
 * @property {number} p95 Nanoseconds
 * @property {number} [wait] The p95 of a consumer's wait, in nanoseconds
 * @property {boolean} [isRecentWait]
 */
/** @typedef {{ column: number, row: number }} Place The middle of a service or line; rows are as high as a service. */

/** Height of a line that passes between services. */
const LINE_ROWS = 0.4;
/** In a taller drawing, a centred column would be off the screen while its neighbours are on it. */
const CENTRED_ROWS_MAX = 12;

/**
 * @param {Call[]} calls
 * @param {Set<string>} roots Services that begin traces.
 * @returns {{ places: Map<string, Place>, rows: number, ways: string[][] }} `ways`: for each call, the places that its line passes through
 */
export function layout(calls, roots) {
  const names = [...new Set(calls.flatMap(({ from, to }) => [from, to]))];
  const called = new Set(calls.map(({ to }) => to));
  /** @type {Map<string, number>} */
  const distance = new Map();
  /** The current path of the depth-first search. @type {Set<string>} */
  const way = new Set();
  /** @param {string} name @param {number} at */
  const reach = (name, at) => {
    // A call that closes a cycle is a back edge.
    if (way.has(name) || (distance.get(name) ?? -1) >= at) return;
    distance.set(name, at);
    way.add(name);
    for (const { from, to } of calls) if (from === name) reach(to, at + 1);
    way.delete(name);
  };
  // Services that remain after those without callers are reachable only through cycles.
  for (const name of [...names.filter((name) => !called.has(name)), ...names.filter((name) => roots.has(name)), ...names]) {
    if (!distance.has(name)) reach(name, 0);
  }

  // A line gets a dummy vertex in each column between its ends; lines to one service share them.
  const ways = calls.map(({ from, to }) => {
    const first = (distance.get(from) ?? 0) + 1;
    return [from, ...Array.from({ length: Math.max(0, (distance.get(to) ?? 0) - first) }, (_, at) => `${to}\n${first + at}`), to];
  });
  const columns = [...Map.groupBy(new Set(ways.flat()), (name) => distance.get(name) ?? Number(name.split('\n').at(-1)))].sort(
    ([a], [b]) => a - b,
  );
  /** @param {string[]} items */
  const heightOf = (items) => items.reduce((sum, name) => sum + (distance.has(name) ? 1 : LINE_ROWS), 0);
  const rows = maxOf(columns.map(([, items]) => heightOf(items)));
  /** @type {Map<string, Place>} */
  const places = new Map();
  for (const [column, items] of columns) {
    // Barycentre ordering reduces crossings.
    const middle = new Map(
      items.map((name) => {
        const before = ways.flatMap((way) => places.get(way[way.indexOf(name) - 1])?.row ?? []);
        return [name, before.reduce((sum, row) => sum + row, 0) / before.length || 0];
      }),
    );
    let row = (rows - heightOf(items)) / 2;
    for (const name of items.sort((a, b) => (middle.get(a) ?? 0) - (middle.get(b) ?? 0) || (a < b ? -1 : 1))) {
      const height = heightOf([name]);
      places.set(name, { column, row: row + height / 2 });
      row += height;
    }
  }
  if (rows <= CENTRED_ROWS_MAX) return { places, rows, ways };

  // From the tallest column outwards, each vertex moves towards its neighbours on that side, and keeps its order.
  const [tallest] = columns.find(([, items]) => heightOf(items) === rows) ?? [0];
  for (const [column, items] of columns.toSorted(([a], [b]) => Math.abs(a - tallest) - Math.abs(b - tallest)).slice(1)) {
    let [top, rest] = [0, heightOf(items)];
    for (const name of items) {
      const own = ways.filter((way) => way.includes(name));
      const near = own.flatMap((way) => places.get(way[way.indexOf(name) + Math.sign(tallest - column)])?.row ?? []).sort((a, b) => a - b);
      const height = heightOf([name]);
      top = Math.min(rows - rest, Math.max(top, (near[Math.floor((near.length - 1) / 2)] ?? 0) - height / 2));
      places.set(name, { column, row: top + height / 2 });
      [top, rest] = [top + height, rest - height];
    }
  }
  return { places, rows, ways };
}
