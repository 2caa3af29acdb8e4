/**
 * Order, missing parents, groups of similar spans, folds, and malformed traces.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { toTrace } from '../page/trace/spans.js';
import { ALIKE, MISSING, openRows, rowAt, topOf, toRows } from '../page/trace/tree.js';
import { load, rowOf } from './traces.js';

/**
 * Each row as its depth in dots and the span's name.
 *
 * @param {ReturnType<typeof load>} rows
 */
function drawn(rows) {
  return rows.map(({ kind, span, size, depth }) => {
    const sign = kind === MISSING ? '?' : kind === ALIKE ? `${size - 1}x` : '';
    return '.'.repeat(depth) + sign + span.name;
  });
}

test('siblings are ordered by start, then name, then span id', () => {
  const trace = load(`
        r - shop root 0-9
        b r shop same 1-2
        a r shop same 1-3
        c r shop alto 1-2
        d r shop zero 0-2
        e c shop leaf 1-2
    `);
  assert.deepEqual(drawn(trace), ['root', '.zero', '.alto', '..leaf', '.same', '.same']);
  assert.equal(rowOf(trace, 'a').at, 4);
  assert.deepEqual(
    trace.map(({ size }) => size),
    [6, 1, 2, 1, 1, 1],
  );
});

test('spans with the same missing parent share one placeholder row', () => {
  const lines = `
        r - shop root 0-9
        b x shop two  3-4
        a x shop one  1-2
    `;
  assert.deepEqual(drawn(load(lines)), ['root', '?one', '.one', '.two']);
  assert.deepEqual(drawn(load(lines, { isPlain: true })), ['root', 'one', 'two']);
});

test('five similar leaves form one row at the position of the first', () => {
  const trace = load(`
        r - shop root 0-99
        a r db SELECT 1-2
        b r db UPDATE 2-3
        c r db SELECT 3-4
        d r db SELECT 4-5
        e r db SELECT 5-6 !
        f r db SELECT 6-7
        g r db SELECT 7-8
        h r db SELECT 8-9
        i h db inner  8-9
    `);
  const grouped = ['.5xSELECT', '..SELECT', '..SELECT', '..SELECT', '..SELECT', '..SELECT'];
  assert.deepEqual(drawn(trace), ['root', ...grouped, '.UPDATE', '.SELECT', '.SELECT', '..inner']);
  assert.deepEqual(drawn(openRows(trace, ({ kind }) => kind === ALIKE)), ['root', '.5xSELECT', '.UPDATE', '.SELECT', '.SELECT', '..inner']);
});

test('a collapsed row hides exactly its descendants', () => {
  const trace = load(`
        r - shop root 0-9
        a r shop a 1-4
        b a shop b 2-3
        c b shop c 2-3
        d r shop d 5-6
    `);
  const without = (/** @type {string[]} */ ...closed) => drawn(openRows(trace, (row) => closed.some((id) => rowOf(trace, id) === row)));
  assert.deepEqual(without('a'), ['root', '.a', '.d']);
  assert.deepEqual(without('a', 'b', 'd'), ['root', '.a', '.d']);
  assert.deepEqual(without('r'), ['root']);
});

test('a path of numbers among siblings leads to its row', () => {
  const trace = load(
    `
        r - shop root 0-9
        a r shop a 1-4
        b a shop b 2-3
        c r shop c 5-6
        d c shop d 5-6
        e c shop e 6-7
        s - shop s 8-9
    `,
    { isPlain: true },
  );
  const at = (/** @type {number[]} */ ...path) => {
    return rowAt(topOf(trace), path)?.span.name;
  };
  assert.deepEqual([at(0), at(1), at(0, 0, 0), at(0, 1), at(0, 1, 1)], ['root', 's', 'b', 'c', 'e']);
  assert.deepEqual([at(), at(2), at(0, 2), at(0, 0, 1), at(0, 0, 0, 0), at(1, 0)], Array(6).fill(undefined));
});

test('each span has one row, even with cycles and duplicate ids', () => {
  const loops = load(`
        r - shop root 0-9
        a b shop a 1-2
        b a shop b 2-3
        c b shop c 2-3
        s s shop self 4-5
    `);
  assert.deepEqual(drawn(loops), ['root', 'self', 'a', '.b', '..c']);
  const twice = load(`
        a - shop one 0-9
        a a shop two 1-2
        b a shop three 2-3
        b b shop four 3-4
    `);
  assert.deepEqual(drawn(twice), ['one', '.two', '.three', '..four']);
});

test('a chain of 50,000 spans does not overflow the stack', () => {
  const spans = Array.from({ length: 50_000 }, (_, at) => ({
    traceId: '',
    spanId: btoa(String(at)),
    ...(at > 0 && { parentSpanId: btoa(String(at - 1)) }),
    startTimeUnixNano: String(1_000_000_000 + at),
    endTimeUnixNano: '2000000000',
  }));
  const rows = toRows(toTrace({ resourceSpans: [{ scopeSpans: [{ spans }] }] }).spans);
  assert.equal(rows[49_999].depth, 49_999);
  assert.equal(rows[0].size, 50_000);
});
