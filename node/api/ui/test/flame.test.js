/**
 * Where the flame view draws spans.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { toLanes } from '../page/trace/flame.js';
import { toTrace } from '../page/trace/spans.js';
import { toRows } from '../page/trace/tree.js';
import { load, rowOf } from './traces.js';

test('concurrent spans are stacked with their subtrees', () => {
  const trace = load(
    `
    r - shop root   0-100
    a r shop first  0-50
    b a db   query  10-20
    c r shop beside 40-60
    d r shop later  50-70
    e c db   query  45-50
    s - shop second 100-110
    `,
    { isPlain: true },
  );
  const { lane, count } = toLanes(trace);
  const lanes = ['r', 'a', 'b', 'c', 'e', 'd', 's'].map((id) => lane[rowOf(trace, id).at]);
  assert.deepEqual(lanes, [0, 1, 2, 3, 4, 1, 0]);
  assert.equal(count, 5);
});

test('thousands of spans at the same time share the last lanes', () => {
  const spans = Array.from({ length: 20_000 }, (_, at) => ({
    traceId: '',
    spanId: btoa(String(at)),
    ...(at > 0 && { parentSpanId: btoa('0') }),
    startTimeUnixNano: String(1_000_000_000 + at),
    endTimeUnixNano: '2000000000',
  }));
  const { count } = toLanes(toRows(toTrace({ resourceSpans: [{ scopeSpans: [{ spans }] }] }).spans, { isPlain: true }));
  assert.ok(count > 100 && count < 300, `${count} lanes`);
});
