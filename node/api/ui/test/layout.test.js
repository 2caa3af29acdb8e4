/**
 * Where the map draws services.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { layout } from '../page/map/layout.js';

/**
 * The services of each column, from the top; with … a line that passes on its way there.
 * @param {string} calls `a>b a>c`
 * @param {string[]} roots
 */
function columns(calls, ...roots) {
  const edges = calls.split(' ').map((call) => {
    const [from = '', to = ''] = call.split('>');
    return { from, to, calls: 1, errors: 0, p95: 0 };
  });
  /** @type {[number, string][][]} */
  const found = [];
  for (const [name, { column, row }] of layout(edges, new Set(roots)).places) (found[column] ??= []).push([row, name.replace(/\n.*/, '…')]);
  return found
    .map((names) =>
      names
        .sort((a, b) => a[0] - b[0])
        .map(([, name]) => name)
        .join(' '),
    )
    .join(' | ');
}

test('callees are to the right of their caller', () => {
  assert.equal(columns('web>shop web>db shop>db shop>pay pay>bank', 'web'), 'web | db… shop | db pay | bank');
});

test('a service is beside its callers', () => {
  assert.equal(columns('r>a r>b b>x a>z', 'r'), 'r | a b | z x');
});

test('a call that closes a cycle is a back edge', () => {
  assert.equal(columns('web>shop shop>pay pay>shop', 'web', 'pay'), 'web | shop | pay');
  assert.equal(columns('b>a a>b', 'a'), 'a | b');
  assert.equal(columns('a>a a>b', 'a'), 'a | b');
});

test('services that no root reaches are placed too', () => {
  assert.equal(columns('web>a x>y c>d d>c', 'web'), 'c web x | d a y');
});

test('in a tall drawing a service stays level with its callees', () => {
  const numbers = { q: '', failed: '', calls: 1, errors: 0, p95: 0 };
  const calls = [...'abcde'].flatMap((from) => [1, 2, 3].map((at) => ({ from, to: from + at, ...numbers })));
  const { places } = layout(calls, new Set());
  for (const name of 'abcde') assert.equal(places.get(name)?.row, places.get(`${name}2`)?.row);
});

test('a line to a service with a line break in its name has its columns', () => {
  const calls = ['ab', 'bc', 'ac'].map(([from, to]) => ({ from, to: to.replace('c', 'c\nd') }));
  assert.deepEqual(Array.from(layout(calls, new Set()).places.values(), ({ column }) => column), [0, 1, 1, 2]);
});
