/** Tests of how error groups are named. */

import assert from 'node:assert/strict';
import test from 'node:test';

import { messageOf, operationOf } from '../page/core/errors.js';

/** @param {string[]} operations */
const groupAt = (operations, more = {}) => ({
  service: 'orders',
  error: 'TypeError: no coupon',
  spanName: '',
  firstRelease: '1.4.0',
  endpoints: operations.map((operation) => ({ operation })),
  ...more,
});

test('a group is named by its span, or else by its endpoints', () => {
  const groups = [groupAt(['GET /a'], { spanName: 'SELECT' }), groupAt(['GET /a', '']), groupAt(['GET /a', 'GET /b']), groupAt([''])];
  assert.deepEqual(groups.map(operationOf), ['SELECT', 'GET /a', 'GET /a and others', undefined]);
});

test('a message that reads {other} is not taken for the excess', () => {
  const groups = [{ error: '' }, { error: '{other}' }, { error: '{other}', isOther: true }];
  assert.deepEqual(groups.map(messageOf), ['failed', '{other}', 'Other errors']);
});
