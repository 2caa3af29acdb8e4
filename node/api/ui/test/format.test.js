/** Tests of formatting, colours and chart paths. */

import assert from 'node:assert/strict';
import test from 'node:test';

import { colourAt, lineColours, placeOf } from '../page/components/colour.js';
import { heightScale, pathOf } from '../page/components/line_chart.js';
import { clock, count, duration, idOf, moment, msOf, percent, short, store, zoneName } from '../page/core/format.js';

test('durations have three significant digits', () => {
  for (const [ns, text] of /** @type {const} */ ([
    [0, '0'],
    [7, '7 ns'],
    [999_600, '1 ms'],
    [1_234, '1.23 µs'],
    [9_940_000, '9.94 ms'],
    [123_456_789, '123 ms'],
    [1_380_000_000, '1.38 s'],
    [59_940_000_000, '59.9 s'],
    [59_960_000_000, '1 min'],
    [125_000_000_000, '2 min 5 s'],
    [90_000_000_000_000, '1 d 1 h'],
    [-5_000, '-5 µs'],
    [NaN, ''],
  ])) {
    assert.equal(duration(ns), text);
  }
});

test('rates and shares are short', () => {
  assert.deepEqual([0, 0.004, 0.256, 4.71, 214.4, 12_345].map(short), ['0', '0.004', '0.26', '4.71', '214', '12,345']);
  assert.deepEqual([0, 0.0004, 0.021, 0.999, 1].map(percent), ['0 %', '< 0.1 %', '2.1 %', '100 %', '100 %']);
  assert.equal(count(1_234_567), '1,234,567');
});

test('times are in the chosen zone, with the date where it is another day', () => {
  store('zone', 'utc');
  assert.equal(zoneName(), 'UTC');
  assert.equal(moment(msOf('1700000000123999999')), '2023-11-14 22:13:20.123');
  assert.equal(clock(1.7e12), '2023-11-14 22:13:20');
  assert.match(clock(Date.now()), /^\d\d:\d\d:\d\d$/);
  assert.equal(moment(Number.MAX_VALUE), '');
});

test('ids are read from base64', () => {
  assert.equal(idOf('AfCqZ7oJAv8='), '01f0aa67ba0902ff');
  assert.equal(idOf(undefined), '');
});

test('a service whose colour is taken gets the next free one', () => {
  const first = placeOf('orders', new Set());
  assert.equal(placeOf('orders', new Set([first])), (first + 1) % 20);
  assert.equal(placeOf('orders', new Set(Array(20).keys())), first);
  assert.equal(new Set(Array.from(Array(20).keys(), colourAt)).size, 20);
});

test('a curve keeps its gaps, and an isolated point is a dot', () => {
  assert.equal(pathOf([1, 2, undefined, 2], heightScale(0, 2)), 'M125 50L375 3M875 3h0');
});

test('the lines of up to three services have hues that are far apart', () => {
  for (let turn = 0; turn < 200; turn += 1) {
    const hues = lineColours(['a', 'b', 'c'].map((name) => name + turn)).map((colour) => Number(/0\.14 (\d+)/.exec(colour)[1]));
    assert.ok(hues.every((hue, at) => Math.abs(hue - hues[(at + 1) % 3]) >= 60), `${hues}`);
  }
});
