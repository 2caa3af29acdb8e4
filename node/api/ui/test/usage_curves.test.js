/** The curves of the usage screen. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { size } from '../page/core/format.js';
import { cumulative, daily, DAY_MS, forecast } from '../page/usage/curves.js';

/** Four days of 100 bytes each. */
const history = { startUnixMs: 0, stepMs: DAY_MS, bytes: [100, 100, 100, 100] };

test('sizes have three digits and a binary unit', () => {
  assert.deepEqual([0, 43.44, 1000, 1536, 2 ** 40].map(size), ['0 B', '43.4 B', '0.98 KiB', '1.5 KiB', '1 TiB']);
});

test('bytes add up, and the unfinished interval has no rate', () => {
  assert.deepEqual(cumulative(history).points, [100, 200, 300, 400]);
  assert.deepEqual(daily({ ...history, stepMs: DAY_MS / 24 }).points, [2400, 2400, 2400]);
});

test('a forecast stays level in the steady state, and otherwise ends at the plateau', () => {
  /** @param {number} plateauBytes @param {number} days */
  const points = (plateauBytes, days) => forecast({ history, plateauBytes, keptSeconds: days * 86_400 }, 4 * DAY_MS).points.map(Math.round);
  assert.deepEqual(new Set(points(400, 4)), new Set([400]));
  const growing = points(1400, 14);
  assert.deepEqual([growing[0], Math.max(...growing), growing.at(-1)], [429, 1400, 1400]);
  assert.equal(points(0, 4).at(-1), 0);
});
