/**
 * Times, names and odd spans of an answer.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nanosSince, toTrace } from '../page/trace/spans.js';
import { answer } from './traces.js';

test('times are exact to the nanosecond', () => {
  const since = nanosSince('1797801262999999999');
  assert.equal(since('1797801263000000001'), 2);
  assert.equal(since('1797801262999999998'), -1);
  assert.equal(nanosSince('5')('1000000007'), 1_000_000_002);
});

test('spans of all resources and scopes come in one list', () => {
  const { spans, end } = toTrace(
    answer(`
        a - shop GET  0-9
        b a db SELECT 1-2 !
        c a shop GET  3-4
    `),
  );
  assert.equal(end, 9e6);
  assert.deepEqual(
    spans.map(({ service, name, start, duration, isFailed }) => [service, name, start, duration, isFailed]),
    [
      ['shop', 'GET', 0, 9e6, false],
      ['shop', 'GET', 3e6, 1e6, false],
      ['db', 'SELECT', 1e6, 1e6, true],
    ],
  );
});

test('a span without times, or that ends before it starts, has no duration', () => {
  const sent = [
    { traceId: '', spanId: 'AQ==' },
    { traceId: '', spanId: 'Ag==', startTimeUnixNano: '2000000000', endTimeUnixNano: '1000000000' },
    { traceId: '', spanId: 'Aw==', startTimeUnixNano: '1500000000', endTimeUnixNano: '0' },
  ];
  const { spans, base, end } = toTrace({ resourceSpans: [{ scopeSpans: [{ spans: sent }] }] });
  assert.deepEqual([base, end], ['1500000000', 500_000_000]);
  assert.deepEqual(
    spans.map((span) => [span.start, span.duration, span.end, span.service]),
    [
      [-1, NaN, -1, ''],
      [500_000_000, NaN, 500_000_000, ''],
      [0, NaN, 0, ''],
    ],
  );
});

test('a running span reaches beyond all else, and its time so far is no duration', () => {
  const start = BigInt(Date.now() - 3_600_000) * 1_000_000n;
  const sent = [
    { traceId: '', spanId: 'AQ==', name: 'job', startTimeUnixNano: `${start}` },
    { traceId: '', spanId: 'Ag==', name: 'step', startTimeUnixNano: `${start}`, endTimeUnixNano: `${start + 995n}` },
  ];
  const { spans, end } = toTrace({ resourceSpans: [{ scopeSpans: [{ spans: sent }] }] });
  assert.deepEqual([end, spans[0].end, spans[0].duration, spans[1].soFar], [1095, 1095, NaN, undefined]);
  assert.equal(Math.round((spans[0].soFar ?? 0) / 3600e9), 1);
});

test('a trace that was not found has no spans', () => {
  assert.deepEqual(toTrace({}), { spans: [], base: '0', end: 0 });
});
