/** Tests that long lists are never spread as arguments. */

import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import test from 'node:test';

import { maxOf, minOf } from '../page/core/lists.js';

test('a million values have extremes', () => {
  const values = Array.from({ length: 1e6 }, (_, at) => at);
  assert.deepEqual([minOf(values), maxOf(values), minOf([]), maxOf([])], [0, 999_999, Infinity, -Infinity]);
});

test('no module spreads a list into Math.max or Math.min', () => {
  const page = new URL('../page/', import.meta.url);
  for (const name of readdirSync(page, { recursive: true }).filter((one) => one.endsWith('.js'))) {
    assert.equal(/Math\.(max|min)\([^()[]*\.\.\..*/.exec(readFileSync(new URL(name, page), 'utf8'))?.[0], undefined, name);
  }
});
