/**
 * The state that the views of a trace share.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { extentOf, skewOf } from '../page/trace/tree.js';
import { isClosed, rowId, rowsOf, ticks } from '../page/trace/view_state.js';
import { load, rowOf } from './traces.js';

const GROUPED = `
  r - shop root   0-100
  a r db   SELECT 0-10
  b r db   SELECT 5-20
  c r db   SELECT 30-40
  d r db   SELECT 50-60
  e r db   SELECT 60-61
`;

test('a group took as long as one of its spans was running', () => {
  assert.deepEqual(extentOf(load(GROUPED)[1]), { from: 0, to: 61e6, took: 41e6 });
});

test('the URL names folds by span id, and a group by its first span', () => {
  const rows = load(GROUPED);
  const ids = [0, 1].map((at) => rowId(rows[at])).join(',');
  const places = (/** @type {ReturnType<typeof rowsOf>} */ found) => found.map(({ at }) => at);
  assert.deepEqual(places(rowsOf(rows, ids, { ofFolds: true })), [0, 1]);
  assert.deepEqual(places(rowsOf(rows, ids)), [0, 2], 'as spans they are the root and the first leaf');
  assert.deepEqual(rowsOf(rows, 'zz,,1'), []);
  const closed = (/** @type {typeof rows} */ ...toggled) => [0, 1].map((at) => isClosed({ toggled: new Set(toggled) }, rows[at]));
  assert.deepEqual(closed(), [false, true]);
  assert.deepEqual(closed(rows[0], rows[1]), [true, false]);
});

test('clock skew is reported only across hosts', () => {
  const rows = load(`
    r - web  root 10-100
    a r web  own  5-20
    b r shop far  5-20
    c r shop near 9.99-20
  `);
  const skews = ['r', 'a', 'b', 'c'].map((id) => skewOf(rowOf(rows, id), 95e6));
  assert.deepEqual(skews, [0, 0, 5e6, 0]);
});

test('axes have round steps', () => {
  const [ms, minute] = [1e6, 60e9];
  assert.deepEqual(ticks({ from: 0, to: 1380 * ms }, 4), [0, 500 * ms, 1000 * ms]);
  assert.deepEqual(
    ticks({ from: 130 * ms, to: 180 * ms }, 5),
    [130, 140, 150, 160, 170, 180].map((at) => at * ms),
  );
  assert.deepEqual(
    ticks({ from: 0, to: 38 * minute }, 5),
    [0, 10, 20, 30].map((at) => at * minute),
  );
  assert.deepEqual(ticks({ from: 0, to: 0 }, 0), [0]);
});
