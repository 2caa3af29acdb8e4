/** Tests of the state in the URL. */

import assert from 'node:assert/strict';
import test from 'node:test';

import { next, parse, windowOf, written } from '../page/core/url_state.js';

test('the state round-trips through the URL', () => {
  for (const address of [
    '?',
    '?status',
    '?map',
    '?trace=1f&q=%7B+.a+%3D+%22x%26y%22+%7D&closed=a,b',
    '?q=%7B+trace:duration+%3E+1s+%7D&since=15m&tenant=a%7Cb',
  ]) {
    assert.equal(written(parse(address)), address);
  }
  assert.deepEqual(parse('?unknown=1&constructor=2'), {});
});

test('window and tenant stay, and a window is replaced as a whole', () => {
  const now = parse('?q=x&since=15m&tenant=acme');
  assert.equal(written(next(now, { trace: '1f' })), '?trace=1f&since=15m&tenant=acme');
  assert.equal(written(next(now, { ...now, start: '5', end: '9' })), '?q=x&since=15m&start=5&end=9&tenant=acme');
  assert.equal(written(next(now, { start: '5', end: '9' })), '?start=5&end=9&tenant=acme');
  assert.equal(written(next(parse('?start=5&end=9'), { since: '1h' })), '?since=1h');
  assert.equal(written(next(now, { tenant: null })), '?since=15m');
});

test('a window that ends now is requested without an end', () => {
  assert.deepEqual(windowOf({}), { params: { since: '1h' }, seconds: 3600, isLive: true });
  assert.deepEqual(windowOf({ since: '90m' }, '15m'), { params: { since: '90m' }, seconds: 5400, isLive: true });
  assert.deepEqual(windowOf({ start: '10.7', end: '20.2' }), { params: { start: 10, end: 21 }, seconds: 11, isLive: false });
  for (const wrong of [{ since: 'x' }, { since: '-1h' }, { start: '9', end: '5' }, { start: 'NaN', end: '5' }])
    assert.equal(windowOf(wrong).seconds, 3600);
});

test("an alert's link begins before the onset and ends now", (context) => {
  context.mock.method(Date, 'now', () => 5_000_000);
  assert.deepEqual(windowOf({ start: '4900' }), { params: { since: '1900s' }, seconds: 1900, isLive: true, onset: 4900 });
});
