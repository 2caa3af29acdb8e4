/**
 * Two traces as one tree.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isVolatile } from '../page/compare/volatile.js';
import { pairs } from '../page/compare/span_pairs.js';
import { load } from './traces.js';

/**
 * A line per pair: its depth in dots, the name, and - or + where only the first or only the second trace has it.
 * @param {string} first
 * @param {string} second
 */
function merged(first, second) {
  const [a, b] = [first, second].map((lines) => load(lines, { isPlain: true }));
  return pairs(a, b).map((pair) => `${'.'.repeat(pair.depth)}${!pair.a ? '+' : !pair.b ? '-' : ''}${(pair.b ?? pair.a)?.span.name}`);
}

test('a span of only one trace keeps its position', () => {
  const first = `
    r - shop root 0-99
    a r shop auth 1-5
    b r db   one  6-9
    c b disk read 7-8
    d r db   two  10-19
    s - shop tail 100-101
  `;
  const second = `
    r - shop root 0-99
    b r db   one  6-9
    e r db   new  7-9
    d r db   two  10-19
  `;
  assert.deepEqual(merged(first, second), ['root', '.-auth', '.one', '..-read', '.+new', '.two', '-tail']);
  assert.deepEqual(merged(second, first), ['root', '.+auth', '.one', '..+read', '.-new', '.two', '+tail']);
});

test('a removed subtree stays together', () => {
  const first = `
    r - shop root  0-99
    a r shop cache 1-5
    b a shop get   2-3
    c b shop hit   2-3
  `;
  assert.deepEqual(merged(first, 'r - shop root 0-99'), ['root', '.-cache', '..-get', '...-hit']);
  assert.deepEqual(merged(first, 'r - shop other 0-99'), ['-root', '.-cache', '..-get', '...-hit', '+other']);
});

test('equal names are paired by their parents', () => {
  const lines = `
    r - shop root 0-99
    a r shop x    1-5
    b r shop y    6-9
    c a db   get  2-3
    d b db   get  7-8
  `;
  const without = lines.replace('    c a db   get  2-3\n', '');
  assert.deepEqual(merged(lines, without), ['root', '.x', '..-get', '.y', '..get']);
});

test('ids, threads and addresses are volatile; versions and outcomes are not', () => {
  for (const key of ['thread.name', 'app.request.id', 'requestId', 'network.peer.port']) assert.ok(isVolatile(key, [1, 2]), key);
  for (const key of ['app.cache.hit', 'valid', 'server.address', 'http.response.status_code']) assert.ok(!isVolatile(key, [1, 2]), key);
  const hashes = ['0123456789abcdef', 'fedcba9876543210'];
  assert.deepEqual(
    [isVolatile('nonce', hashes), isVolatile('service.version', hashes), isVolatile('user.id', [null, 1])],
    [true, false, false],
  );
});
