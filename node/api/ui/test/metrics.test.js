/** Tests of series, error groups and proposed attributes, built from responses of the metrics API. */

import assert from 'node:assert/strict';
import test from 'node:test';

import './browser.js';
import { FAILURE } from '../page/core/requests.js';
import { splitSymptom } from '../page/core/traceql.js';
import { merged } from '../page/map/calls.js';
import { groupErrors } from '../page/overview/error_groups.js';
import { proposedAttributes } from '../page/search/breakdown.js';
import { finished, measured, stepOf } from '../page/core/metrics.js';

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

test('messages that differ in ids and numbers are one error group', () => {
  const of = (statusMessage, ...points) => ({ labels: { 'resource.service.name': 'db', name: 'get', statusMessage }, points });
  const groups = groupErrors([of('timed out', 1, 1), of('no row (17)', 0, 1), of('no row (a9-f3)', undefined, 2)]);
  const failed = `{ resource.service.name = "db" && name = "get" && ${FAILURE} && statusMessage`;
  assert.deepEqual(
    groups.map(({ text, points, q }) => [text, points, q]),
    [
      ['no row (…)', [0, 3], String.raw`${failed} =~ "(?s)no row \\(.+\\)" }`],
      ['timed out', [1, 1], `${failed} = "timed out" }`],
    ],
  );
});

test('an error without a status message is grouped by the attribute that has its reason', () => {
  const labels = { 'resource.service.name': 'web', name: 'get', 'span.error.message': 'nil', 'span.grpc.error_message': 'no such host' };
  const [{ text, q }] = groupErrors([{ labels, points: [1] }]);
  assert.equal(text, 'no such host');
  assert.ok(q.endsWith('span.grpc.error_message = "no such host" }'), q);
});

test('an exception names its group, and is a symptom of the operation', () => {
  const labels = { 'resource.service.name': 'db', name: 'get', 'event.exception.type': 'S3Timeout' };
  const [{ text, q }] = groupErrors([1, 2].map((id) => ({ labels: { ...labels, 'event.exception.message': `no ${id}` }, points: [1] })));
  assert.equal(text, 'S3Timeout: no …');
  assert.equal(splitSymptom(q).population, '{ resource.service.name = "db" && name = "get" }');
});

test('the calls between two vertices are one edge', () => {
  const call = (to, calls, errors, p95) => ({ from: 'web', to, q: `${calls}`, failed: `${calls}`, calls, errors, p95 });
  assert.deepEqual(merged([call('pay', 25, 1, 9), call('db', 80, 0, 1), call('pay', 75, 0, 5)]), [
    { ...call('pay', 100, 0.25, 9), q: '75', failed: '25' },
    call('db', 80, 0, 1),
  ]);
});

test('errors of spans without a service have a valid query', () => {
  const [{ q }] = groupErrors([{ labels: { name: 'get', statusMessage: 'nil' }, points: [1] }]);
  assert.equal(q, `{ !(resource.service.name != nil) && name = "get" && ${FAILURE} && statusMessage = "nil" }`);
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
