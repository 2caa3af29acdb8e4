/** Tests of a trace's statistics by operation. */

import assert from 'node:assert/strict';
import test from 'node:test';

import { load } from './traces.js';
import { criticalPath } from '../page/trace/critical_path.js';
import { byOperation } from '../page/trace/statistics.js';

test('parallel spans add up in the total, but not on the critical path', () => {
  const rows = load(`
    1 - web GET 0-100
    2 1 web SELECT 10-90
    3 1 web SELECT 20-70 !`);
  rows[0].span.critical = [0, 10e6, 90e6, 100e6];
  rows[1].span.critical = [0, 80e6];
  const found = byOperation({ rows, path: criticalPath(rows) });
  assert.deepEqual(
    found.map(({ longest, spans, errors, total, critical }) => [longest.span.name, spans, errors, total / 1e6, critical / 1e6]),
    [
      ['SELECT', 2, 1, 130, 80],
      ['GET', 1, 0, 100, 20],
    ],
  );
});
