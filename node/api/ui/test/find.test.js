/**
 * Tests of finding text and failures in a trace.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findText, firstFailure, nextOf } from '../page/trace/find.js';
import { load, rowOf } from './traces.js';

test('the first failure is the one that no failed span below explains', () => {
  const trace = load(`
    r - web  root   0-100 !
    a r shop place  10-90 !
    b a pay  charge 50-80 !
    c a mail notify 20-85 !
    d b bank call   55-70
  `);
  const failed = trace.filter(({ span }) => span.isFailed);
  assert.equal(failed.length, 4);
  assert.equal(firstFailure(failed), rowOf(trace, 'b'), 'charge ended before notify');
  assert.equal(firstFailure([]), undefined);
});

test('text is found in names, services, ids, attributes and events', () => {
  const trace = load(`
    r - web  root   0-100
    a r shop Place  10-90
    b a pay  charge 50-80 !
  `);
  Object.assign(trace[1].span.sent, {
    attributes: [{ key: 'order.id', value: { intValue: '4711' } }],
    events: [{ name: 'lock.wait', attributes: [{ key: 'lock', value: { stringValue: 'orders_pkey' } }] }],
  });
  const found = (/** @type {string} */ text) => findText(trace, text).map(({ at }) => at);
  for (const text of ['PLACE', 'shop', 'order.id', '4711', 'wait', 'pkey', ' place ']) assert.deepEqual(found(text), [1], text);
  // The last byte of its id is its letter.
  assert.deepEqual(found('00000061'), [1]);
  assert.deepEqual(found('nothing'), []);
  assert.deepEqual(found(' '), []);
});

test('next and previous wrap around', () => {
  const rows = load(Array.from({ length: 10 }, (_, at) => `${at} - shop s${at} ${at}-20`).join('\n'));
  const some = [rows[2], rows[5], rows[9]];
  const next = [nextOf(some, rows[5], 1), nextOf(some, rows[9], 1), nextOf(some, rows[3], -1), nextOf(some, rows[0], -1)];
  assert.deepEqual(
    next.map((row) => row?.at),
    [9, 2, 2, 9],
  );
  assert.equal(nextOf([], rows[0], 1), undefined);
});
