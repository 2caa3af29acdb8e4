/** Tests of failures, environments, namespaces, releases and statements, built from series of the metrics API. */

import assert from 'node:assert/strict';
import test from 'node:test';

import './browser.js';
import { inEnvironment } from '../page/core/environment.js';
import { servicesOf, unhealthyFirst, withFailures } from '../page/core/requests.js';
import { collapsed } from '../page/map/namespaces.js';
import { releaseOf, rollouts } from '../page/service/pods.js';
import { groupStatements } from '../page/service/statements.js';

test('the environment narrows every filter, and its name stays a value', () => {
  const is = String.raw`(resource.deployment.environment.name = "a\"}" || resource.deployment.environment = "a\"}")`;
  assert.equal(inEnvironment('{} >> { .a = "}" || .b } | rate()', 'a"}'), `{ ${is} } >> { (.a = "}" || .b) && ${is} } | rate()`);
  assert.equal(inEnvironment('} { .a', 'a'), '} { .a');
});

test('failures without a status are added to the steps of another answer', () => {
  const { failed } = withFailures({ failed: [], ends: [20, 30, 34] }, { all: [{ points: [1, 2, 3, 4] }], ends: [10, 20, 30, 33] });
  assert.deepEqual(failed, [{ points: [2, 3, 4] }]);
});

test('a small service that answers 500 comes before a busy one with a few errors', () => {
  const of = (name, kind, status, value) => ({
    labels: { 'resource.service.name': name, 'resource.service.namespace': 'shop', kind, status },
    value,
  });
  const spans = [
    of('web', 'server', 'unset', 990),
    of('web', 'server', 'error', 10),
    of('web', 'client', 'error', 500),
    of('pay', 'server', 'unset', 4),
  ];
  assert.deepEqual(
    unhealthyFirst(servicesOf(spans, [spans[3]]), ({ failed, requests }) => [failed, requests]),
    [
      { name: 'pay', namespace: 'shop', requests: 4, failed: 4 },
      { name: 'web', namespace: 'shop', requests: 1000, failed: 10 },
    ],
  );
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
  const marks = (...all) =>
    rollouts(
      all.map((points, at) => ({ labels: { 'resource.service.version': `v${at}` }, points })),
      5,
    );
  assert.deepEqual(marks([30, 10, 0, 0, 30], [0, 20, 30, 30, 0]), [
    { release: 'v0', at: 4 },
    { release: 'v1', at: 1 },
  ]);
  assert.deepEqual(marks([0, 30, 0, 0, 30]), []);
  assert.deepEqual(marks([99, 99, 99, 99, 99], [0, 1, 0, 0, 1]), []);
  assert.equal(releaseOf({ labels: { 'resource.k8s.pod.name': 'pay-5d8f7c9b6-x2k4q' } }), '5d8f7c9b6');
});

test('statements that differ in literals are one, by total time', () => {
  const of = (text, value) => ({ labels: { 'span.db.statement': text }, value });
  const series = [of('get t1 limit 1', 3), of("put 7, 'it''s'", 2), of("put 8, ''", 2), of('é'.repeat(1024), 1)];
  assert.deepEqual(
    groupStatements(series, series).map(({ text, seconds, isCut }) => [text, seconds, isCut]),
    [
      ['put ?, ?', 4, false],
      ['get t1 limit 1', 3, false],
      ['é'.repeat(1000), 1, true],
    ],
  );
});
