/** Tests of the query builder's TraceQL, and of how the answers of metrics queries are read. */

import assert from 'node:assert/strict';
import test from 'node:test';

import { heightScale, nearestPoint } from '../page/components/line_chart.js';
import { labelAmong } from '../page/core/traceql.js';
import { differingValues } from '../page/search/compared_values.js';
import { asOneSpan } from '../page/search/filters.js';
import { chartOf, chartQuery, failureShares, MEASURES, needsField, operandsOf, spansOfSeries } from '../page/search/metrics_query.js';
import { nameOf } from '../page/search/series.js';

test('the builder reads back every query that it writes, and no other', () => {
  for (const measure of Object.keys(MEASURES)) {
    for (const spans of ['{ }', '{ .a = "| rate()" }', '({ .a } && { .b }) | { .b }']) {
      const chart = { spans, measure, field: needsField(measure) ? 'span."$&"' : 'duration', keys: measure === 'differences' ? [] : ['name', 'span."a, b"'] };
      assert.deepEqual(chartOf(chartQuery(chart)), chart);
    }
  }
  assert.equal(chartOf('{}|quantile_over_time(duration, .95)')?.measure, 'p95');
  assert.equal(chartOf('{ } | rate() | topk(3)'), undefined);
});

test('a series has a readable name, and leads to its spans', () => {
  const [operand] = operandsOf('2 * ({ kind = server } | quantile_over_time(duration, 0.999) by (name, span.x))');
  const labels = { name: 'GET', 'span.x': 7, p: 0.999, __name__: 'rate' };
  assert.equal(spansOfSeries(operand, labels), '{ kind = server && name = "GET" && span.x = 7 }');
  assert.equal(nameOf({ labels }), 'GET, 7, p99.9');
});

test('a comparison claims no difference that an unlisted value could explain', () => {
  const series = Object.entries({ selection: { a: 8, b: 2 }, baseline: { b: 50, c: 40 }, selection_total: { nil: 10 }, baseline_total: { nil: 100 } }).flatMap(
    ([type, counts]) => Object.entries(counts).map(([name, value]) => ({ labels: { __meta_type: type, name }, value })),
  );
  const differences = (listed) => differingValues(series, listed).rows.map(({ value, difference }) => `${value} ${difference.toFixed(1)}`);
  assert.deepEqual(differences(10), ['a 0.8', 'c -0.4', 'b -0.3']);
  assert.deepEqual(differences(2), ['a 0.4', 'b -0.3', 'c -0.2']);
});

test('a list of spans has those that meet all filters', () => {
  assert.equal(asOneSpan('{ .a } && { .b || .c }'), '{ .a && (.b || .c) }');
  assert.equal(asOneSpan('{ .a } >> { .b }'), '{ .a } >> { .b }');
});

test('a click on any point chooses that point, however close the lines are', () => {
  const lines = [0, 1, 2, 3].map((at) => ({ name: `${at}`, points: Array.from({ length: 120 }, (_, step) => (step % 7 === at ? undefined : (step * 37 + at * 3) % 100)) }));
  const heights = heightScale(0, 100);
  for (const line of lines) {
    for (const [index, value] of line.points.entries()) {
      const found = value !== undefined && nearestPoint(lines, heights, [(index + 0.5) / 120, heights.partOf(value)], [300, 240]);
      if (found) assert.deepEqual([found.line.name, found.index], [line.name, index]);
    }
  }
});

test('a share of failures is 0 where spans succeed, and absent where there are none', () => {
  const series = [
    { labels: { name: 'a', 'span:failed': false }, value: 3, points: [2, 1, 0] },
    { labels: { name: 'a', 'span:failed': true }, value: 1, points: [undefined, 1, 0] },
    { labels: { name: 'b', 'span:failed': false }, value: 5, points: [5, 0, 0] },
  ];
  assert.deepEqual(failureShares({ series, ends: [1, 2, 3] }, ['name']).series, [
    { labels: { name: 'a' }, value: 0.25, points: [0, 0.5, undefined] },
    { labels: { name: 'b' }, value: 0, points: [0, undefined, undefined] },
  ]);
});

test('the link of a value rules out the lists that have it too', () => {
  const labels = ['stop', '["stop","length"]', 'other'];
  assert.deepEqual([labelAmong('.a', 'stop', labels), labelAmong('.a', 'other', labels)], ['(.a = "stop" && !(.a = "length"))', '.a = "other"']);
});

test('distinct values lead to the spans that have the field', () => {
  assert.equal(spansOfSeries(operandsOf('{ } | count_distinct_over_time(span.user.id)')[0], {}), '{ span.user.id != nil }');
});
