/** Tests of how incidents are merged and their ends found. */

import assert from 'node:assert/strict';
import test from 'node:test';

import { endOf, withCause } from '../page/incidents/analysis.js';

test('an incident that two hours have seen is one, and open ones come first', () => {
  const of = (service, since, until) => ({ service, kind: 'errors', since, until });
  const causes = [of('web', 80, 90), of('pay', 60, null), of('pay', 50, 70), of('pay', 10, 20)];
  assert.deepEqual(causes.reduce(withCause, []), [of('pay', 50, null), of('web', 80, 90), of('pay', 10, 20)]);
});

test('the end is found to five minutes, also if the cause has come back since', async () => {
  const end = await endOf(async (moment) => moment < 9000 || moment > 20_000, 1000, 30_000);
  assert.ok(end >= 8700 && end < 9000, `${end}`);
  assert.equal(await endOf(async () => true, 1000, 30_000), null);
});
