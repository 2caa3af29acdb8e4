/** Tests that long queries and long pasted texts take work in proportion to their length. */

import assert from 'node:assert/strict';
import test from 'node:test';
import { runInNewContext } from 'node:vm';

import { assertLinear } from './work.js';

const { idIn, placeAt, queryOf, soughtText, splitSymptom, withFilter } = await import('../page/core/traceql.js');
const { splitColumns } = await import('../page/search/columns.js');
const { chipsOf } = await import('../page/search/filters.js');

test('chips, symptoms and columns of a query with many conditions', () =>
  assertLinear(1000, (count) => {
    const query = `{ ${Array.from({ length: count }, (_, at) => `duration > ${at}s`).join(' && ')} }`;
    return () => {
      assert.equal(chipsOf(query)[0].length, count);
      assert.equal(splitSymptom(query).population, '{ }');
      assert.equal(splitColumns(query + ' | select(name)'.repeat(count)).query, query);
    };
  }));

/** Fails a call that hangs, which the test runner cannot interrupt. @param {() => void} call */
const endIfHung = (call) => runInNewContext('call()', { call }, { timeout: 60_000 });

// The steps of a regular expression cannot be counted. A quadratic one takes 10^11 of them for one of these texts.
test('long texts are read in one pass', () => {
  for (const filler of ['a', ' ', '\\"', "='", '=a(', '/* ', `root=1-${'0'.repeat(8)}-${'0'.repeat(24)};`]) {
    const text = filler.repeat(6e5 / filler.length);
    for (const typed of [`${text}!`, `a=1 ${text}!`]) {
      endIfHung(() => {
        assert.equal(idIn(typed), undefined);
        const query = withFilter(queryOf(typed), '.b');
        soughtText(query);
        assert.ok(placeAt(query, query.length).to === query.length);
      });
    }
  }
});
