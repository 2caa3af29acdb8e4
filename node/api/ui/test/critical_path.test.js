/**
 * Which spans the end of a trace waited for.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { criticalPath } from '../page/trace/critical_path.js';
import { load, rowOf } from './traces.js';

test('a collapsed row includes the critical time of its descendants, within its own bar', () => {
  const rows = load(`
    r - shop root 0-100
    a r shop mid  10-90
    b a db   leaf 20-95`);
  rowOf(rows, 'a').span.critical = [0, 5e6];
  rowOf(rows, 'b').span.critical = [0, 75e6];
  const { own, whole } = criticalPath(rows);
  assert.deepEqual(own.get(rowOf(rows, 'a')), [10e6, 15e6]);
  assert.deepEqual(whole.get(rowOf(rows, 'a')), [10e6, 90e6]);
});

test('a missing path has a reason', () => {
  assert.match(criticalPath(load('a - shop backwards 9-0')).reason, /no duration/);
});
