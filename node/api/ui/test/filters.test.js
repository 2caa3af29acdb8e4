/** Tests of searching without TraceQL: shorthand, chips, and conditions across spans. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import test from 'node:test';

import './browser.js';
import { idIn, queryOf, seeksWords } from '../page/core/traceql.js';
import { cellOf } from '../page/search/columns.js';
import { chipsOf, inSameTrace, namesSpans } from '../page/search/filters.js';

test('the query box reads shorthand as the command line does', () => {
  for (const line of readFileSync(new URL('../../../read/query/testdata/shorthand.txt', import.meta.url), 'utf8').trim().split('\n')) {
    const [typed, expected] = line.split(' => ');
    assert.equal(idIn(typed)?.trace ?? (seeksWords(queryOf(typed)) ? 'text' : queryOf(typed)), expected, typed);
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
