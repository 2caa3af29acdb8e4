/** Tests of searching without TraceQL: shorthand, chips, and conditions across spans. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import test from 'node:test';

import { inEnvironment } from '../page/core/environment.js';
import { operationIs } from '../page/core/requests.js';
import { aroundNextCondition, attribute, equals, idIn, onlyFilter, queryOf, seeksWords, withFilter, withoutHints } from '../page/core/traceql.js';
import { cellOf, resultKey, splitColumns, withColumns } from '../page/search/columns.js';
import { chipsOf, hasOnlyOutcomes, inSameSpan, inSameTrace, inTracesWith, modelOf, namesSpans, withRange, withTyped } from '../page/search/filters.js';
import { resembling, withUnit } from '../page/search/hints.js';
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
  assert.deepEqual(without(inSameTrace('{ .customer = "}" }', '.b')), ['{ .customer = "}" }', '{ .b }']);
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

test('after any edits each condition has one chip, which removes only that condition', () => {
  const { below, pick } = random();
  const shown = (query) => chipsOf(query).flat().map(({ condition }) => condition).sort();
  for (let turn = 0; turn < 500; turn += 1) {
    const added = Array.from({ length: 1 + below(5) }, (_, at) => `.key${at} = ${pick(['1', '"} | {"', '"a && b"'])}`);
    const query = added.reduce((before, condition) => pick([inSameSpan, inSameTrace, inTracesWith])(before, condition), '{ }');
    assert.deepEqual(shown(query), added, query);
    for (const { condition, without } of chipsOf(query).flat()) assert.deepEqual(shown(without), added.filter((one) => one !== condition), query);
  }
});

test('a typed value chooses traces, and a typed pair narrows the counted spans', () => {
  const query = withTyped('{ resource.service.name = "payment" }', 'visa kind=server');
  assert.deepEqual(modelOf(query), { own: ['resource.service.name = "payment"', 'kind = server'], others: [onlyFilter(queryOf('visa'))] });
  assert.deepEqual(modelOf(aroundNextCondition(query).join('.a')).own, [...modelOf(query).own, '.a']);
  assert.deepEqual(['{ .a } && { .b }', '{ .a } && { .b } | { .c }', '{ .a } >> { .b } | { .b }'].map(modelOf), [undefined, undefined, undefined]);
  assert.deepEqual(['{ span:failed = true && duration > 1s }', '{ name = "a" && span:failed = true }'].map(hasOnlyOutcomes), [true, false]);
});

test('a dragged range replaces the bounds that it has', () => {
  const query = '{ .a && duration >= 1ms && duration <= 9s }';
  assert.equal(withRange(query, 'duration', 0, Infinity), query);
  assert.equal(withRange(query, 'duration', 2, Infinity), '{ .a && duration <= 9s && duration >= 2s }');
});

test('hints add a missing unit, and name similar keys', () => {
  assert.equal(withUnit('{ duration > 1 && .a > 1 && trace:duration < 2.5 && duration > 0 && duration > 2 * .b }', 's'), '{ duration > 1s && .a > 1 && trace:duration < 2.5s && duration > 0 && duration > 2 * .b }');
  assert.deepEqual(resembling('.route', ['span.router.name', 'span.http.route', 'name']), ['span.http.route', 'span.router.name']);
});
