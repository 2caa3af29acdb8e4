/** Tests of the links of a figure, of sorting, and of the text in the box. */

import assert from 'node:assert/strict';
import test from 'node:test';

import { sortKey } from '../page/components/tables.js';
import { Scope } from '../page/core/scope.js';
import { idAsValue, queryOf, typedOf } from '../page/core/traceql.js';
import { next, written } from '../page/core/url_state.js';
import { subjectOf } from '../page/trace/spans.js';

test('spans are linked with the counted window, and screens with the chosen one', () => {
  const scope = new Scope({ start: '50', end: '70', env: 'test' }).between({ start: 0, end: 119.5 });
  assert.equal(written(scope.searchOf('{}')), '?q=%7B%7D&start=0&end=120&env=test');
  assert.equal(written(scope.addressOf({ service: 'a' })), '?service=a&start=50&end=70&env=test');
});

test('a default window is kept on a screen with another default, and a hidden environment is dropped', () => {
  assert.equal(written(new Scope({ map: '' }).addressOf({ service: 'a' })), '?service=a&since=15m');
  assert.equal(written(new Scope({ service: 'a' }).addressOf({ map: '' })), '?map&since=1h');
  assert.equal(written(next({ env: 'test' }, new Scope({ usage: '', env: 'test' }).searchOf(''))), '?q');
});

test('a figure stays in the address only while the search is the same', () => {
  const now = { q: '{ }', counted: '9', since: '7d' };
  assert.deepEqual([{ sort: 'took' }, { q: '{ .a }' }, { since: '1h' }].map((changes) => next(now, { ...now, ...changes }).counted), ['9', undefined, undefined]);
});

test('cells sort by the figure that they show', () => {
  const durations = ['–', '988 µs', '2 ms', '1.5 s', '1 min 5 s', '1,000 s'];
  assert.deepEqual(durations.toReversed().sort((a, b) => sortKey(a, true) - sortKey(b, true)), durations);
  assert.ok(sortKey('2027-01-04 23:00:00', false) < sortKey('01:00:00', false));
});

test('the box shows a value and not its pattern', () => {
  for (const typed of ['ORD-5294', '"4711 0815"', '"a=b"', 'a.b span:failed = true']) assert.equal(typedOf(queryOf(typed)), typed);
  assert.equal(typedOf(idAsValue('4711')), '4711');
  assert.equal(typedOf('{ .* =~ ".*a+\\\\b.*" }'), '{ .* =~ ".*a+\\\\b.*" }');
});

test('a span that is named by its verb shows its statement or address, without credentials', () => {
  const subject = (name, key, stringValue) => subjectOf({ name, sent: { attributes: [{ key, value: { stringValue } }] } });
  assert.equal(subject('SELECT', 'db.statement', 'select *\n from carts'), '* from carts');
  assert.equal(subject('POST', 'url.full', 'https://ann:secret@pay.example/charge?token=1'), 'pay.example/charge');
  assert.equal(subject('POST /charge', 'server.address', 'pay.example'), '');
});
