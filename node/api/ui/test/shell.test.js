/** Tests of the commands that the page offers to copy. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import test from 'node:test';

import { commandTexts } from '../page/components/empty_state.js';
import { shellWord } from '../page/core/shell.js';
import { random } from './random.js';

test('a shell reads any text as one word', () => {
  const { text } = random();
  const texts = Array.from({ length: 2000 }, text);
  const printed = execFileSync('sh', { input: `printf '%s\\n' ${texts.map(shellWord).join(' ')}`, encoding: 'utf8' });
  assert.deepEqual(printed.split('\n').slice(0, -1), texts.map((one) => one.replace(/\p{Cc}/gu, '\uFFFD')));
});

test('a tenant adds no command and no header', () => {
  const receivers = ['otlp_grpc', 'otlp_http'].map((transport) => ({ transport, address: '[::]:4317' }));
  const [load, variables] = Object.values(commandTexts(receivers, '[::1]', "a'; b,c=d"));
  assert.equal(load, String.raw`vivace load --endpoint '[::1]:4317' --rate 100 --duration 10m --tenant 'a'\''; b,c=d'`);
  assert.equal(variables.split(' ').at(-1), String.raw`'OTEL_EXPORTER_OTLP_HEADERS=X-Scope-OrgID=a'\''%3B%20b%2Cc%3Dd'`);
});
