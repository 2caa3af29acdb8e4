/** Tests of the query builder's TraceQL, and of how the answers of metrics queries are read. */

import assert from 'node:assert/strict';
import test from 'node:test';

import { differingValues } from '../page/search/compared_values.js';
import { asOneSpan } from '../page/search/filters.js';
import { chartOf, chartQuery, MEASURES, needsField, operandsOf, spansOfSeries } from '../page/search/metrics_query.js';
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
