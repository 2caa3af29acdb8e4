/** Tests of searching without TraceQL: shorthand, chips, and conditions across spans. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import test from 'node:test';

import { inEnvironment } from '../page/core/environment.js';
import { operationIs } from '../page/core/requests.js';
import { aroundNextCondition, attribute, equals, idIn, onlyFilter, queryOf, seeksWords, withFilter, withoutHints } from '../page/core/traceql.js';
import { cellOf, resultKey, splitColumns, withColumns } from '../page/search/columns.js';
import { chipsOf, inSameTrace, namesSpans } from '../page/search/filters.js';
import { isMetrics } from '../page/search/metrics_query.js';
import { random } from './random.js';

test('the query box reads shorthand as the command line does', () => {
  for (const line of readFileSync(new URL('../../../read/query/testdata/shorthand.txt', import.meta.url), 'utf8').trim().split('\n')) {
    const [typed, expected] = line.split(' => ');
    assert.equal(idIn(typed)?.trace ?? (seeksWords(queryOf(typed)) && onlyFilter(queryOf(typed)) ? 'text' : queryOf(typed)), expected, typed);
  }
});

test('a customer and an error may be in different spans, and each chip removes its own condition', () => {
  assert.deepEqual(['{ .customer = "}" }', '{ name = "a" }'].map(namesSpans), [false, true]);
  const without = (query) => chipsOf(query).flat().map((chip) => chip.without);
  assert.deepEqual(without(inSameTrace('{ .customer = "}" }', '.b')), ['{ .b }', '{ .customer = "}" }']);
  assert.deepEqual(without('{ .a && .b } >> { .c }'), ['{ .b } >> { .c }', '{ .a } >> { .c }', '{ .a && .b } >> { }']);
});

test('an attribute named status has its own column', () => {
  const row = { matched: [{ attributes: ['paid', 'error'].map((stringValue) => ({ key: 'status', value: { stringValue } })) }] };
  assert.deepEqual(['status', 'span.status'].map((field) => cellOf(row, field)), ['error', 'paid']);
});

test('a name with {id} is a route of its own, or a pattern', () => {
  assert.equal(operationIs('/v1.0/{id}'), '(span:operation = "/v1.0/{id}" || span:operationPattern = "/v1.0/{id}")');
});

test('conditions with any keys and values survive every edit', () => {
  const { text } = random();
  for (let turn = 0; turn < 2000; turn += 1) {
    const key = text();
    const [field, other] = [attribute('span', key), attribute('resource', text())];
    const [first, second] = [equals(field, text()), equals(other, text())];
    const query = withFilter(`{ ${first} }`, second);
    assert.deepEqual(onlyFilter(query), [first, second]);
    assert.deepEqual(chipsOf(query).flat().map(({ without }) => without), [`{ ${second} }`, `{ ${first} }`]);
    assert.equal(aroundNextCondition(`{ ${first} }`).join(second), query);
    assert.deepEqual(onlyFilter(inEnvironment(query, text())).slice(0, 2), [first, second]);
    assert.deepEqual(splitColumns(withColumns(query, [field, other])), { query, columns: [field, other] });
    assert.deepEqual([queryOf(query), withoutHints(query), isMetrics(query), resultKey(field)], [query, query, false, key]);
  }
});
