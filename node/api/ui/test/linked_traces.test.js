/** Following links across traces: hops, waits, batches and bounds. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { idOf } from '../page/core/format.js';
import { follow, HOP_TRACES_MAX, HOPS_MAX, linksOf, rowsBeyond } from '../page/trace/linked_traces.js';
import { toTrace } from '../page/trace/spans.js';

/** @param {string} name */
const traceId = (name) => btoa(name.padStart(16, '.'));

/**
 * The rows of a direction from the first of some traces, as `depth count×name wait`, and the number of traces loaded.
 * @param {[id: string, name: string, second: number, links: string[]][]} lines Each trace is one span of one second.
 * @param {'causes' | 'effects'} direction
 */
async function shown(lines, direction, isOpen = false) {
  const traces = new Map(
    lines.map(([id, name, second, links]) => {
      const span = {
        traceId: traceId(id),
        spanId: 'AQ==',
        name,
        startTimeUnixNano: `${100 + second}000000000`,
        endTimeUnixNano: `${101 + second}000000000`,
        links: links.map((to) => ({ traceId: traceId(to), spanId: 'AQ==' })),
      };
      return [idOf(traceId(id)), toTrace({ resourceSpans: [{ scopeSpans: [{ spans: [span] }] }] })];
    }),
  );
  let loads = 0;
  const root = await follow([...traces.values()][0], direction, {
    async load(id) {
      loads += 1;
      return traces.get(id) ?? toTrace({});
    },
    linking: async (hops) =>
      [...traces].filter(([, trace]) => linksOf(trace).some((link) => hops.some(({ id }) => id === link.id))).map(([id]) => id),
  });
  const rows = rowsBeyond([root], new Set(isOpen ? root.next : []));
  return {
    loads,
    rows: rows.map(({ depth, hops, note }) => note ?? `${depth} ${hops.length}×${hops[0].span?.name} ${hops[0].wait / 1e9}`),
  };
}

test('hops are followed both ways, with the wait of each', async () => {
  /** @type {Parameters<typeof shown>[0]} */
  const lines = [
    ['b', 'bill', 3, ['a']],
    ['a', 'order', 0, ['gone']],
    ['c', 'mail', 9, ['b']],
    ['d', 'log', 9, ['c']],
  ];
  assert.deepEqual((await shown(lines, 'causes')).rows, ['1 1×order 2', '2 1×undefined NaN']);
  assert.deepEqual((await shown(lines, 'effects')).rows, ['1 1×mail 5', '2 1×log 0']);
});

test('links to the trace itself and in circles end', async () => {
  for (const direction of /** @type {const} */ (['causes', 'effects'])) {
    const { rows, loads } = await shown(
      [
        ['a', 'a', 0, ['a', 'b']],
        ['b', 'b', 0, ['a']],
      ],
      direction,
    );
    assert.deepEqual([rows, loads], [['1 1×b 0'], 1]);
  }
});

test('a batch is one row, and a thousand links load no more than the bound', async () => {
  const ids = Array.from({ length: 1000 }, (_, at) => `m${at}`);
  /** @type {Parameters<typeof shown>[0]} */
  const lines = [['batch', 'process', 5, ids]];
  for (const id of ids) lines.push([id, 'send', 0, []]);
  const { rows, loads } = await shown(lines, 'causes');
  assert.deepEqual(rows, ['1 50×send 4', '950 more traces not followed: the bound is 50 traces a hop']);
  assert.equal(loads, HOP_TRACES_MAX);
  assert.equal((await shown(lines, 'causes', true)).rows.length, 2 + HOP_TRACES_MAX);
});

test('a long chain says where it was cut, and one that just fits does not', async () => {
  /** @param {number} hops */
  const chain = (hops) =>
    shown(
      Array.from({ length: hops + 1 }, (_, at) => [`t${at}`, 'step', at, at > 0 ? [`t${at - 1}`] : []]),
      'effects',
    );
  assert.equal((await chain(HOPS_MAX)).rows.length, HOPS_MAX);
  assert.deepEqual((await chain(20)).rows.slice(HOPS_MAX), ['More traces not followed: the bound is 5 hops']);
});
