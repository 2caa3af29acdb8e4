/**
 * Which spans are marked as slower than usual.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { latestNormal, operation, unusualRows, usualDurations } from '../page/trace/baseline.js';
import { load, rowOf } from './traces.js';

const MILLI = 1e6;

test('of nested slow spans the one that explains the others is marked', () => {
  const trace = load(`
        r - shop root 0-1300
        a r shop call 10-1290
        b a db INSERT 20-1200
        c r db SELECT 1290-1299
        d r new first 1290-1299
    `);
  const usual = new Map([
    [operation({ service: 'shop', name: 'root' }), { p50: 100 * MILLI, p95: 200 * MILLI }],
    [operation({ service: 'shop', name: 'call' }), { p50: 80 * MILLI, p95: 90 * MILLI }],
    [operation({ service: 'db', name: 'INSERT' }), { p50: 10 * MILLI, p95: 20 * MILLI }],
    [operation({ service: 'db', name: 'SELECT' }), { p50: 5 * MILLI, p95: 6 * MILLI }],
  ]);
  assert.deepEqual(
    [...unusualRows(trace, usual)],
    [[rowOf(trace, 'b'), 118]],
    'SELECT took less than twice its median, and nothing is known of the last',
  );
  usual.delete(operation({ service: 'db', name: 'INSERT' }));
  assert.deepEqual([...unusualRows(trace, usual).keys()], [rowOf(trace, 'a')]);
});

test('percentiles are distinguished by their label', () => {
  const labels = { 'resource.service.name': 'db', name: 'INSERT' };
  const series = [
    { labels: { ...labels, p: 0.5 }, value: 0.01, points: [] },
    { labels: { ...labels, p: 0.95 }, value: 0.02, points: [] },
  ];
  assert.deepEqual(usualDurations(series), new Map([[operation({ service: 'db', name: 'INSERT' }), { p50: 1e7, p95: 2e7 }]]));
});

test('half an hour of an incident is not its baseline', () => {
  const periods = [900, 900, 900, 12, 10, 1].map((p95) => new Map([['a', { p50: p95 / 2, p95 }]]));
  assert.equal(latestNormal(periods).get('a').p95, 12);
});
