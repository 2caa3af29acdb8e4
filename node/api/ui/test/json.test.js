/** Tests that users' JSON keeps its numbers and keys wherever it is shown. */

import assert from 'node:assert/strict';
import test from 'node:test';

import { messagesOf } from '../page/agents/messages.js';
import { fetchJson } from '../page/core/api_client.js';
import { indentedJson, jsonText, parseJson } from '../page/core/json.js';
import { readable } from '../page/trace/attribute_value.js';
import { random } from './random.js';

const ORDER = '{"id":1850412345678901249,"amount":10.50,"far":1e400,"zero":-0,"__proto__":{"a":[1,"2"]}}';

test('numbers keep their digits in a value, a tool call and a comparison', async (context) => {
  assert.equal(readable(ORDER).replace(/\s/g, ''), ORDER);
  const stringValue = `[{"role":"assistant","parts":[{"type":"tool_call","name":"pay","arguments":${ORDER}}]}]`;
  assert.equal(messagesOf({ sent: { attributes: [{ key: 'gen_ai.output.messages', value: { stringValue } }] } }).output[0].text, ORDER);
  globalThis.location = { search: '' };
  context.mock.method(globalThis, 'fetch', async () => new Response(`{"after":${ORDER}}`));
  assert.equal(jsonText((await fetchJson('/api/v2/traces/diff')).after), ORDER);
});

test('indented JSON keeps the order and the repetitions of its keys', () => {
  assert.equal(indentedJson(String.raw`{"b":[ ],"2":"\u00e9","b":1}`), '{\n  "b": [],\n  "2": "é",\n  "b": 1\n}');
});

test('other JSON is read and written as JavaScript does', () => {
  const { below, pick, text } = random();
  const some = (make) => Array.from({ length: below(4) }, make);
  const scalar = () => pick([text(), below(1000) / 8 - 50, true, null]);
  const value = (depth) =>
    depth === 0 ? scalar() : pick([scalar, () => some(() => value(depth - 1)), () => Object.fromEntries(some(() => [text(), value(depth - 1)]))])();
  for (let turn = 0; turn < 2000; turn += 1) {
    const sent = value(3);
    const [line, lines] = [JSON.stringify(sent), JSON.stringify(sent, null, 2)];
    assert.deepEqual([parseJson(lines), jsonText(sent), indentedJson(line)], [sent, line, lines]);
  }
});

test('deep JSON is text, and long JSON and SQL take one pass', () => {
  const deep = '['.repeat(2000) + ']'.repeat(2000);
  assert.deepEqual([parseJson(deep), readable(deep) === deep], [undefined, true]);
  assert.equal(parseJson(JSON.stringify(['"'.repeat(1e6)]))[0].length, 1e6);
  for (const filler of [' ', 'left  ', "'"]) {
    const statement = `select ${filler.repeat(1e6)}x`;
    assert.ok(readable(statement) === statement);
  }
});
