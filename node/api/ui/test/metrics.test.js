/** Tests of series, error groups and proposed attributes, built from responses of the metrics API. */

import assert from 'node:assert/strict';
import test from 'node:test';

import { FAILURE } from '../page/core/requests.js';
import { labelIs, splitSymptom } from '../page/core/traceql.js';
import { merged } from '../page/map/calls.js';
import { proposedAttributes } from '../page/search/breakdown.js';
import { finished, measured, stepOf } from '../page/core/metrics.js';
import { roundValues, timeTicks } from '../page/components/ticks.js';
import { formatOf } from '../page/search/series.js';

/** @param {Record<string, string | number>} labels @param {number} value */
const series = (labels, value) => ({ labels, value, points: [] });

test('a sample without a value is 0, which JSON leaves out', () => {
  const answer = {
    series: [
      { labels: [{ key: 'p', value: { doubleValue: 0.5 } }], samples: [{ timestampMs: '1000' }, { timestampMs: '2000', value: 3 }] },
    ],
  };
  assert.deepEqual(measured(answer), { series: [{ labels: { p: 0.5 }, value: undefined, points: [0, 3] }], ends: [1000, 2000] });
  assert.deepEqual(measured({}), { series: [], ends: [] });
});

test('series with gaps keep their times', () => {
  const at = (...times) => ({ samples: times.map((time) => ({ timestampMs: `${time}`, value: time })) });
  assert.deepEqual(measured({ series: [at(2), at(1, 3)] }).series[0]?.points, [undefined, 2, undefined]);
});

test('partial intervals are dropped', () => {
  const ends = [10_000, 20_000, 30_000, 40_000, 45_000];
  const rates = { series: [{ labels: {}, points: [1, 10, 10, 10, 10] }], ends };
  assert.deepEqual(finished(rates, 44_000).ends, [10_000, 20_000, 30_000, 40_000]);
  assert.deepEqual(finished(rates, 45_000).ends, ends);
  assert.equal(stepOf(3600), 120);
});

test('the calls between two vertices are one edge', () => {
  const call = (to, calls, errors, p95) => ({ from: 'web', to, q: `${calls}`, failed: `${calls}`, calls, errors, p95 });
  assert.deepEqual(merged([call('pay', 25, 1, 9), call('db', 80, 0, 1), call('pay', 75, 0, 5)]), [
    { ...call('pay', 100, 0.25, 9), q: '75', failed: '25' },
    call('db', 80, 0, 1),
  ]);
});

test('the symptom in the filter of an error group is the error', () => {
  const origin = 'span:errorOrigin = "trace"';
  const q = `{ ${labelIs('resource.service.name')} && ${FAILURE} && ${origin} && ${labelIs('span:error')} }`;
  assert.deepEqual(splitSymptom(q), {
    population: '{ !(resource.service.name != nil) }',
    symptom: `${FAILURE} && ${origin} && span:error = nil`,
  });
});

test('values have the unit of their query, and axes have round ones', () => {
  const shown = (stage) => formatOf(`{ } | ${stage}`)(2);
  assert.deepEqual(['rate()', 'max_over_time(duration)', 'histogram_over_time(duration)', 'rate() * 60'].map(shown), ['2 /s', '2 s', '2', '2']);
  assert.deepEqual(roundValues(3, 130), [0, 50, 100, 150]);
  assert.deepEqual(roundValues(-3, 4), [-4, -2, 0, 2, 4]);
  assert.deepEqual(roundValues(0, 3000, 1024), [0, 1024, 2048, 3072]);
  assert.deepEqual(timeTicks(30_000, 150_000, 2).map(({ at }) => at), [0.25, 0.75]);
});

test('the attribute that separates affected spans is proposed first, and rare values are not', () => {
  const of = (name, sides) =>
    Object.entries(sides).flatMap(([type, counts]) => [
      ...counts.map((count, value) => series({ __meta_type: type, [name]: value }, count)),
      series({ __meta_type: `${type}_total`, [name]: 'nil' }, counts[0] + counts[1]),
    ]);
  const proposed = proposedAttributes([
    ...of('resource.cloud.region', { selection: [190, 194], baseline: [500, 500] }),
    ...of('span.db.operation.name', { selection: [12, 0], baseline: [7, 93] }),
    ...of('span.http.response.status_code', { selection: [384, 0], baseline: [0, 1000] }),
    ...of('span.plan', { selection: [380, 4], baseline: [100, 900] }),
  ]);
  assert.deepEqual(proposed, ['span.plan', 'resource.cloud.region']);
});

test('steps without a sample keep their place in time', () => {
  const samples = [{ timestampMs: 30, value: 1 }, { timestampMs: 57 }];
  const { series, ends } = measured({ series: [{ samples }] }, { stepMs: 10, range: [10, 70] });
  assert.deepEqual([ends, series[0].points], [[20, 30, 40, 50, 60, 70], [undefined, 1, undefined, undefined, 0, undefined]]);
});
