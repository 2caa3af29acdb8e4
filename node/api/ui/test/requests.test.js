/** Tests of failures, environments, namespaces, releases and flame graphs, built from the node's answers. */

import assert from 'node:assert/strict';
import test from 'node:test';

import './browser.js';
import { endsOf, quickPart, ratesOf } from '../page/core/counts.js';
import { inEnvironment } from '../page/core/environment.js';
import { shortIds, unhealthyFirst } from '../page/core/requests.js';
import { callOf, servicesIn } from '../page/map/calls.js';
import { collapsed } from '../page/map/namespaces.js';
import { forLongestTraces } from '../page/overview/screen_counts.js';
import { releaseOf, rolloutOf, rollouts, rolloutsIn } from '../page/service/rollouts.js';
import { frameStarts } from '../page/endpoint/call_tree.js';
import { serviceAt, vertexOf } from '../page/map/vertex.js';
import { windowAround } from '../page/versions/compared.js';

test('the environment narrows every filter, and its name stays a value', () => {
  const is = String.raw`(resource.deployment.environment.name = "a\"}" || resource.deployment.environment = "a\"}")`;
  assert.equal(inEnvironment('{} >> { .a = "}" || .b } | rate()', 'a"}'), `{ ${is} } >> { (.a = "}" || .b) && ${is} } | rate()`);
  assert.equal(inEnvironment('} { .a', 'a'), '} { .a');
});

test('a short last step has no false slope', () => {
  const [counts, points] = [{ start: 0, end: 130, step: 60 }, [60, 130, 10]];
  assert.deepEqual(ratesOf(counts, points), [1, 130 / 60, 2]);
  assert.deepEqual(endsOf(counts, points), [60_000, 120_000, 130_000]);
});

test('a small service that fails comes before a busy one with a few errors', () => {
  const counts = { web: [10, 1000], pay: [4, 4] };
  assert.deepEqual(
    unhealthyFirst(['web', 'pay'], (name) => counts[name]),
    ['pay', 'web'],
  );
});

test('a call leads to the spans that the node has counted', () => {
  const { from, to, failed } = callOf({ service: 'web', type: 'consumes', peer: 'jobs', filter: 'span:peer = "jobs"' }, '{ }');
  assert.deepEqual([from, to, failed], ['jobs\tqueue', 'web', '{ span:peer = "jobs" && span:failed = true }']);
});

test('only services that share a name are told apart by their namespaces', () => {
  const rows = ['api', 'mail'].map((peer) => ({ service: 'api', namespace: 'shop', type: 'service', peer, peerNamespace: 'billing' }));
  const callees = rows.map((row) => serviceAt(callOf(row, '{ }', shortIds(servicesIn(rows))).to));
  assert.deepEqual(callees, [{ service: 'api', namespace: 'billing' }, { service: 'mail' }]);
});

test('a tab in the name of a service does not make it a database', () => {
  for (const id of [{ service: 'a\tmysql' }, { service: '␛t\t', namespace: '\t' }]) assert.deepEqual(serviceAt(vertexOf(id)), id);
});

test('services outside the open namespace become their namespace', () => {
  const services = new Map(['a1', 'a2', 'b1', 'b2'].map((name) => [name, { namespace: name[0] }]));
  const calls = ['b1', 'b2', 'a2', 'db\tmysql'].map((to) => ({ from: 'a1', to, calls: 1, errors: 0, p95: 1 }));
  const lines = (open) =>
    collapsed(calls, services, open).map(({ from, to, calls }) => `${from.split('\t')[0]} ${to.split('\t')[0]} ${calls}`);
  assert.deepEqual(lines(), ['a b 2']);
  assert.deepEqual(lines('a'), ['a1 b 2', 'a1 a2 1', 'a1 db 1']);
});

test('a rollout and a rollback are marked, but no pause and no rare canary', () => {
  const marks = (...all) => rollouts(all.map((counts, at) => ({ release: `v${at}`, counts })));
  assert.deepEqual(marks([30, 10, 0, 0, 30], [0, 20, 30, 30, 0]), [
    { release: 'v0', at: 4 },
    { release: 'v1', at: 1 },
  ]);
  assert.deepEqual(marks([0, 30, 0, 0, 30]), []);
  assert.deepEqual(marks([99, 99, 99, 99, 99], [0, 1, 0, 0, 1]), []);
  assert.equal(releaseOf({ pod: 'pay-5d8f7c9b6-x2k4q' }), '5d8f7c9b6');
});

test('the latest rollout is found, or that of a version or a pod-template hash', () => {
  const rows = [
    { release: '1.0', pod: 'pay-aaaaaaaa-x2k4q', counts: [30, 0, 0] },
    { release: '1.1', pod: 'pay-bbbbbbbb-x2k4q', counts: [0, 30, 0] },
    { release: '1.2', pod: 'pay-cccccccc-x2k4q', counts: [0, 0, 30] },
  ];
  const all = rolloutsIn({ rows, start: 600, step: 60 });
  const startOf = (name) => rolloutOf(all, name)?.start;
  assert.deepEqual([undefined, '1.1', 'bbbbbbbb', '1.0'].map(startOf), [720, 660, 660, undefined]);
});

test('the frames of a flame graph stand side by side below their parent', () => {
  const nodes = [[0, 10], [1, 6], [2, 2], [1, 3], [2, 1]].map(([depth, total_ms]) => ({ depth, groups: [{ total_ms }] }));
  assert.deepEqual(frameStarts(nodes, 0), [0, 0, 0, 6, 6]);
});

test('a busy window is scanned at its end, or where its failures subsided', () => {
  const window = { params: { start: 600, end: 1200 }, seconds: 600, isLive: false };
  /** @param {number} start @param {number[]} [points] */
  const partOf = (start, points) =>
    quickPart(window, /** @type {any} */ ({ start: 600, end: 1200, step: 120, quickScan: { start, end: 1200 } }), points).params;
  assert.deepEqual(partOf(1080), { start: 1080, end: 1200 });
  assert.deepEqual(partOf(1080, [3, 9, 5, 4, 3]), { start: 1080, end: 1200 });
  assert.deepEqual(partOf(1080, [0, 90, 40, 4, 3]), { start: 840, end: 960 });
  assert.equal(partOf(610), window.params);
  assert.equal(quickPart(window, undefined), window);
});

test('the longest traces cover a busy window, but not a huge one or one under a view', () => {
  const selected = (count, hasView) => forLongestTraces({ counts: { all: { count } }, selected: Infinity }, hasView).selected;
  assert.deepEqual([selected(8e6, false), selected(8e9, false), selected(8e6, true)], [0, Infinity, Infinity]);
});

test('a comparison covers the baseline and the first hour of a rollout, as far as the node scans', () => {
  const rollout = { start: 10_000, end: 10_060 };
  assert.deepEqual(windowAround(rollout, 86_400).params, { start: 9100, end: 14_260 });
  assert.deepEqual(windowAround(rollout, 600).params, { start: 9700, end: 10_300 });
});
