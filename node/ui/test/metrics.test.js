/** Answers of the metrics API in, what the page says of them out. */

import assert from 'node:assert/strict';
import test from 'node:test';

import './browser.js';
import { commonest, sides, slower, unlike } from '../page/search/differences.js';
import { measured, stepOf, trimmed } from '../page/core/metrics.js';

/** @param {Record<string, string | number>} labels @param {number} value */
const series = (labels, value) => ({ labels, value, points: [] });

test('a point without a value is a gap', () => {
  const answer = {
    series: [
      { labels: [{ key: 'p', value: { doubleValue: 0.5 } }], samples: [{ timestampMs: '1000' }, { timestampMs: '2000', value: 3 }] },
    ],
  };
  assert.deepEqual(measured(answer), { series: [{ labels: { p: 0.5 }, value: undefined, points: [undefined, 3] }], ends: [1000, 2000] });
  assert.deepEqual(measured({}), { series: [], ends: [] });
});

test('intervals that are there in part are left out or made up for', () => {
  const ends = [10_000, 20_000, 30_000, 40_000, 50_000];
  const one = { labels: {}, points: [1, 10, 10, 10, 5] };
  assert.deepEqual(trimmed({ series: [one], ends }, 9_000, 45_000).series[0]?.points, [10, 10, 10, 10]);
  assert.deepEqual(trimmed({ series: [one], ends }, 9_000, 42_000).ends, [20_000, 30_000, 40_000]);
  assert.equal(stepOf(3600), 120);
});

test('the operation that explains comes first', () => {
  const of = (/** @type {string} */ name, /** @type {number} */ value) => series({ 'resource.service.name': 'orders', name }, value);
  const found = slower(
    [of('POST', 1.22), of('INSERT', 1.2), of('tiny', 0.004)],
    [of('POST', 0.03), of('INSERT', 0.01), of('tiny', 0.001), of('gone', 1)],
  );
  assert.deepEqual(
    found.map(({ name, times }) => [name, Math.round(times)]),
    [
      ['INSERT', 120],
      ['POST', 41],
    ],
  );
});

test('attributes are compared by their share of the spans that have them', () => {
  const of = (/** @type {string} */ type, /** @type {string | number} */ value, /** @type {number} */ count) =>
    series({ __meta_type: type, 'span.pod': value }, count);
  const found = unlike([
    of('selection', 'a', 9),
    of('selection', 7, 1),
    of('selection_total', 'nil', 10),
    of('baseline', 'a', 20),
    of('baseline', 7, 80),
    of('baseline_total', 'nil', 100),
  ]);
  assert.deepEqual(
    found.map(({ condition, selected, others }) => [condition, selected, others]),
    [['span.pod = "a"', 0.9, 0.2]],
  );
});

test('the selected traces are set against all others of their root', () => {
  const of = 'rootServiceName = "web" && rootName = "GET"';
  const listed = (/** @type {string} */ service, seconds = 1) => ({ service, name: 'GET', seconds });
  const traces = commonest([listed('<root span not yet received>'), listed('<root span not yet received>'), listed('web')]);
  assert.deepEqual(traces, [listed('web')]);
  const slow = sides('{ status = error && trace:duration >= 1s }', traces);
  assert.deepEqual([slow?.selected, slow?.others], [`{ ${of} && trace:duration >= 1s }`, `{ ${of} && !(trace:duration >= 1s) }`]);
  const failed = sides('{ status = error }', traces);
  assert.deepEqual([failed?.selected, failed?.others, failed?.condition], [`{ ${of} } && { status = error }`, `{ ${of} }`, 'status = error']);
  const either = sides('{ trace:duration >= 1s || status = error }', traces);
  assert.deepEqual(
    [either?.selected, either?.others, either?.condition],
    [`{ ${of} } && { trace:duration >= 1s || status = error }`, `{ ${of} }`, 'trace:duration >= 1s || status = error'],
  );
  const several = sides('{ status = error } || { kind = client }', traces);
  assert.deepEqual([several?.selected, several?.condition], [`{ ${of} } && ({ status = error } || { kind = client })`, undefined]);
  assert.equal(sides('{ status = error } | count() > 2', traces), undefined);
  assert.equal(
    sides(
      '{ }',
      Array.from(Array(100).keys(), (ms) => listed('web', ms / 1000)),
    )?.condition,
    'trace:duration >= 95000us',
  );
});

test('what a query cannot be narrowed by is left out', () => {
  const of = (/** @type {string} */ type, /** @type {number} */ count) => series({ __meta_type: type, kind: 'server' }, count);
  const rare = series({ __meta_type: 'selection', __meta_error: '__too_many_values__', 'span.id': 'nil' }, 9);
  assert.deepEqual(unlike([of('selection', 9), of('selection_total', 9), of('baseline', 1), of('baseline_total', 9), rare]), []);
});
