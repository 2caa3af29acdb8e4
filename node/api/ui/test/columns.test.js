/** Tests of a search's columns and of its CSV. */

import assert from 'node:assert/strict';
import test from 'node:test';

import { cellOf, csv, picksSpans, splitColumns, withColumns } from '../page/search/columns.js';
import { foundOf, spansOf } from '../page/search/results.js';

test('the fields of select() are the columns', () => {
  const { query, columns } = splitColumns('{ name = "| select(x)" } | select(span."a, b)", .c) | count() > 1 | select(.c, kind)');
  assert.equal(withColumns(query, columns), '{ name = "| select(x)" } | count() > 1 | select(span."a, b)", .c, kind)');
  assert.deepEqual(splitColumns('{ } | select(.a'), { query: '{ } | select(.a', columns: [] });
});

test('conditions on spans list spans, and those on traces or services list traces', () => {
  const queries = ['{ status = error }', '{ } > { }', '{ }', '{ resource.service.name = "a" && trace:duration > 1s }'];
  assert.deepEqual(queries.map(picksSpans), [true, true, false, false]);
});

test('each span of each spanset is a row, whose values keep their types', () => {
  const values = { 'a b': { stringValue: '007' }, 'http.status_code': { intValue: '503' }, id: { intValue: '9007199254740993' } };
  const attributes = Object.entries({ ...values, 'span:failure': { stringValue: 'HTTP 503' } }).map(([key, value]) => ({ key, value }));
  const rows = spansOf(
    foundOf({ traceID: 'f', spanSets: [{ spans: [{ spanID: '1', name: 'get', attributes }] }, { spans: [{ spanID: '2' }] }] }),
  );
  const fields = ['span."a b"', '.http.status_code', 'span.id', 'name', 'trace:id'];
  assert.deepEqual(
    rows.map((row) => [row.errors, ...fields.map((field) => cellOf(row, field))]),
    [
      [1, '007', 503, '9007199254740993', 'get', 'f'],
      [0, '', '', '', '', 'f'],
    ],
  );
});

test('text in CSV is never a formula and never leaves its cell', () => {
  assert.equal(
    csv([
      ['=1+1', ' @a', '-2', -2],
      ['\tx', 'a,"b"\nc'],
    ]),
    `"'=1+1","' @a","'-2",-2\r\n"'\tx","a,""b""\nc"\r\n`,
  );
});
