/** Tests of the conversion of a saved query to the address of its search. */

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { next, windowOf } from '../page/core/url_state.js';
import { searchOf } from '../page/saved/records.js';

const saved = { id: 'a', name: 'b', query: '{ }', isOwnView: true };

test('every range of the settings opens as a window of the same length', () => {
  for (const [since, seconds] of Object.entries({ '1s': 1, '1h30m': 5400, '1d': 86_400, '1d12h': 129_600, '3650d': 315_360_000 })) {
    assert.equal(windowOf(next({}, searchOf({ ...saved, since }))).seconds, seconds);
  }
});

test('a saved query replaces the window and the environment, and its layout names no other screen', () => {
  const before = { start: '1', end: '2', env: 'staging', tenant: 'shop' };
  const state = next(before, searchOf({ ...saved, since: '1h', layout: { sort: 'took', trace: 'ab', tenant: 'bank' } }));
  assert.deepEqual(state, { q: '{ }', sort: 'took', since: '1h', saved: 'a', tenant: 'shop' });
});
