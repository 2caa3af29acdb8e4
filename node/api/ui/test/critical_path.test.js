/**
 * Which spans the end of a trace waited for.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { criticalPath } from '../page/trace/critical_path.js';
import { load, rowOf } from './traces.js';

/**
 * The own time of each span on the path, in milliseconds, earliest first.
 *
 * @param {string} lines
 * @param {string[]} ids
 */
function ownTimes(lines, ...ids) {
  const trace = load(lines);
  const { own } = criticalPath(trace);
  assert.equal(own.size, ids.length, 'no other span is on the path');
  return ids.map((id) => {
    const times = own.get(rowOf(trace, id))?.map((time) => Math.round(time / 1e4) / 100) ?? [];
    /** @type {string[]} */
    const parts = [];
    for (let at = 0; at < times.length; at += 2) parts.unshift(`${times[at]}-${times[at + 1]}`);
    return parts.join(' ');
  });
}

test('a span waits for the child that ended last, then for the one that ended before that began', () => {
  assert.deepEqual(
    ownTimes(
      `
        r - shop root  0-100
        a r shop first 10-40
        b r shop other 20-50
        c r shop last  60-90
        d c db   query 70-80
    `,
      'r',
      'b',
      'c',
      'd',
    ),
    ['0-20 50-60 90-100', '20-50', '60-70 80-90', '70-80'],
  );
});

test('a child that outlives its parent is off the path, beyond a small skew tolerance', () => {
  assert.deepEqual(
    ownTimes(
      `
        r - shop root 0-1000
        a r mail late 100-1002
        b r pay  next 200-1000.9
        c r pay  one  50-200.5
    `,
      'r',
      'b',
      'c',
    ),
    ['0-50', '200-1000', '50-200'],
  );
});

test('the path passes through groups of similar spans', () => {
  assert.deepEqual(
    ownTimes(
      `
        r - shop root 0-60
        a r db SELECT 0-10
        b r db SELECT 10-20
        c r db SELECT 20-30
        d r db SELECT 30-40
        e r db SELECT 40-50
    `,
      'r',
      'a',
      'b',
      'c',
      'd',
      'e',
    ),
    ['50-60', '0-10', '10-20', '20-30', '30-40', '40-50'],
  );
});

test('a collapsed row includes the critical time of its descendants', () => {
  const trace = load(`
        r - shop root 0-100
        a r shop mid  10-90
        b a db   leaf 20-80
    `);
  const { whole } = criticalPath(trace);
  assert.deepEqual(whole.get(rowOf(trace, 'a')), [10e6, 90e6]);
});

test('a missing path has a reason', () => {
  const reason = (/** @type {string} */ lines) => criticalPath(load(lines)).reason;
  assert.match(reason('a x shop orphan 0-9'), /not here/);
  assert.match(reason('a - shop backwards 9-0'), /no duration/);
  assert.equal(reason('a - shop root 0-9'), '');
});

test('a cycle of parent ids terminates', () => {
  assert.deepEqual(
    ownTimes(
      `
        r - shop root 0-9
        a b shop a 1-3
        b a shop b 1-3
        d r shop d 1-8
        d d shop d 2-7
    `,
      'r',
      'd',
      'd',
    ).length,
    3,
  );
});
