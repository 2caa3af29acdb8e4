/** Tests of failures, environments, namespaces, releases and flame graphs, built from the node's answers. */

import assert from 'node:assert/strict';
import test from 'node:test';
import { isDeepStrictEqual } from 'node:util';

import { countedTime, endsOf, ratesOf } from '../page/core/counts.js';
import { inEnvironment } from '../page/core/environment.js';
import { shortIds, unhealthyFirst } from '../page/core/requests.js';
import { callOf, servicesIn } from '../page/map/calls.js';
import { collapsed } from '../page/map/namespaces.js';
import { scannedPart, withWaits } from '../page/map/waits.js';
import { aligned } from '../page/overview/last_week.js';
import { peersAt } from '../page/peer/peer.js';
import { rolloutOf, rollouts, rolloutsIn } from '../page/service/rollouts.js';
import { frameStarts } from '../page/endpoint/call_tree.js';
import { partsOf, serviceAt, vertexOf } from '../page/map/vertex.js';
import { windowAround } from '../page/versions/compared.js';

test('the environment narrows every filter, and its name stays a value', () => {
  const is = String.raw`(resource.deployment.environment.name = "a\"}" || (resource.deployment.environment = "a\"}" && !(resource.deployment.environment.name > "")))`;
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

test('waits are scanned in the part that the node proposes, and in a day at most', () => {
  const window = { params: { start: 0, end: 200_000 }, seconds: 200_000, isLive: false };
  assert.deepEqual(scannedPart(window, { quickScan: { start: 199_000, end: 200_000 } }).params, { start: 199_000, end: 200_000 });
  assert.deepEqual(scannedPart(window, {}).params, { start: 113_600, end: 200_000 });
});

test('a scan adds waits to the counted calls, and the calls that only links show', () => {
  const call = (from, to, calls) => ({ from, to, calls, errors: 0, p95: 1 });
  const waits = { seconds: new Map([['jobs\tqueue\nmail', 4]]), linked: [{ ...call('mail', 'audit', 1), wait: 2e9 }], isPart: false };
  const calls = withWaits([call('jobs\tqueue', 'mail', 3), call('web', 'jobs\tqueue', 2)], waits);
  assert.deepEqual(calls.map(({ to, wait }) => `${to} ${wait}`), ['mail 4000000000', 'jobs\tqueue NaN', 'audit 2000000000']);
});

test('only the steps of a zoomed window may make the node scan', () => {
  const window = { params: { since: '15m' } };
  assert.deepEqual([undefined, 3600, 30, 15].map((step) => countedTime(window, step).prefer), ['summaries', 'summaries', 'summaries', undefined]);
});

test('last week fits the steps of the present, also if its own are longer', () => {
  const week = 7 * 86_400;
  const now = { start: week + 60, end: week + 290, step: 60, length: 4 };
  assert.deepEqual(aligned(now, { start: 60, end: 300, step: 60 }, [1, 1, 0, 1], [5, 6, null, 8]), [5, 6, undefined, 8]);
  assert.deepEqual(aligned(now, { start: 0, end: 360, step: 120 }, [1, 1, 1], [5, 6, 7]), [5, 6, 6, 7]);
});

test('last week has no line before its first request', () => {
  const earlier = { start: 0, end: 240, step: 60 };
  const now = { start: 7 * 86_400, end: 7 * 86_400 + 240, step: 60, length: 4 };
  assert.deepEqual(aligned(now, earlier, [0, 2, 0, 2], [0, 2, 0, 2]), [undefined, 2, 0, 2]);
});

test('the address of each kind of peer leads back to its counts', () => {
  for (const only of [
    { type: 'database', peer: 'shop', system: 'mysql' },
    { type: 'database', peer: '', system: 'mysql' },
    { type: 'database', peer: 'shop', system: '' },
    { type: 'host', peer: 'rates.example' },
    { type: 'queue', peer: 'jobs' },
  ]) {
    const [peer, type] = partsOf(callOf({ service: 'web', ...only, type: only.type.replace('queue', 'produces') }, '{ }').to);
    assert.ok(peersAt(peer, type).some((candidate) => isDeepStrictEqual(candidate, only)), JSON.stringify(only));
  }
});

test('a comparison covers the baseline and the first hour of a rollout, as far as the node scans', () => {
  const rollout = { start: 10_000, end: 10_060 };
  assert.deepEqual(windowAround(rollout, 86_400).params, { start: 9100, end: 14_260 });
  assert.deepEqual(windowAround(rollout, 600).params, { start: 9700, end: 10_300 });
});
