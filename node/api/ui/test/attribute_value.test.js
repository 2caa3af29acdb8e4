/**
 * Tests of formatting, copying and searching attribute values.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { attributesContain, condition, plainText, readable } from '../page/trace/attribute_value.js';

test('a value is copied as it was sent', () => {
  assert.equal(plainText({ stringValue: ' "a"\n' }), ' "a"\n');
  assert.equal(plainText({ intValue: '9223372036854775807' }), '9223372036854775807');
  assert.equal(plainText({ boolValue: false }), 'false');
  assert.equal(plainText({ doubleValue: 0 }), '0');
  assert.equal(plainText({ arrayValue: { values: [{ stringValue: 'a' }, { boolValue: true }] } }), '["a",true]');
  assert.equal(plainText({ kvlistValue: { values: [{ key: 'k', value: {} }] } }), '{"k":""}');
  assert.equal(plainText({ arrayValue: {} }), '[]');
  assert.equal(plainText(undefined), '');
});

test('long JSON and SQL are read on several lines', () => {
  const key = 'k'.repeat(60);
  assert.equal(readable(`{"${key}":[1]}`), `{\n  "${key}": [\n    1\n  ]\n}`);
  assert.equal(readable('{"a":[1]}'), '{"a":[1]}');
  assert.equal(readable(`{not json ${key}`), `{not json ${key}`);
  assert.equal(
    readable(`SELECT a, ' from b' FROM t LEFT JOIN u ON t.a = u.a WHERE a = $1 ORDER BY b`),
    `SELECT a, ' from b'\nFROM t\nLEFT JOIN u ON t.a = u.a\nWHERE a = $1\nORDER BY b`,
  );
  assert.equal(readable(`selected from a list ${key}`), `selected from a list ${key}`);
});

test('a condition has the type of its value', () => {
  /** @type {[import('../page/trace/spans.js').KeyValue, string | undefined][]} */
  const cases = [
    [{ key: 'http.status', value: { intValue: '200' } }, 'span.http.status = 200'],
    [{ key: 'http.status', value: { stringValue: '200' } }, 'span.http.status = "200"'],
    [{ key: 'is.it', value: { boolValue: true } }, 'span.is.it = true'],
    [{ key: 'a "b" }', value: { stringValue: 'c\n"' } }, 'span."a \\"b\\" }" = "c\\n\\""'],
    [{ key: 'a', value: { doubleValue: 'NaN' } }, undefined],
    [{ key: 'a', value: { arrayValue: {} } }, undefined],
    [{ key: 'a', value: { stringValue: 'x'.repeat(60_000) } }, undefined],
    [{ key: 'a' }, undefined],
    [{ key: 'a\0', value: { boolValue: true } }, undefined],
    [{ value: { boolValue: true } }, 'span."" = true'],
  ];
  for (const [attribute, expected] of cases) assert.equal(condition('span', attribute), expected);
  assert.equal(condition('resource', { key: 'a', value: { intValue: 1 } }, '!='), 'resource.a != 1');
});

test('text is found in keys and in values of every kind', () => {
  const attributes = [{ key: 'Lock', value: { kvlistValue: { values: [{ key: 'k', value: { stringValue: 'Orders' } }] } } }];
  assert.ok(attributesContain(attributes, 'lock'));
  assert.ok(attributesContain(attributes, 'orders'));
  assert.ok(!attributesContain(attributes, 'payment'));
});
