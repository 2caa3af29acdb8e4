/** Tests of which times are analysed, and of how incidents are merged and their ends found. */

import assert from 'node:assert/strict';
import test from 'node:test';

import { activeCauses, gapsIn, IncidentSource, isUnrecorded } from '../page/core/incidents.js';
import { Analysis, endOf, withCause } from '../page/incidents/analysis.js';
import { serviceWithSpans } from '../page/incidents/record.js';

test('an incident that two hours have seen is one, and open ones come first', () => {
  const of = (service, since, until) => ({ service, kind: 'errors', since, until });
  const causes = [of('web', 80, 90), of('pay', 60, null), of('pay', 50, 70), of('pay', 10, 20)];
  assert.deepEqual(causes.reduce(withCause, []), [of('pay', 50, null), of('web', 80, 90), of('pay', 10, 20)]);
});

test('the end is found to five minutes, also if the cause has come back since', async () => {
  const end = await endOf(async (moment) => moment < 9000 || moment > 20_000, 1000, 30_000);
  assert.ok(end >= 8700 && end < 9000, `${end}`);
  assert.equal(await endOf(async () => true, 1000, 30_000), null);
});

test('only the time that detection has not covered is analysed', () => {
  const covered = [{ start: 1000, end: 2000 }, { start: 3000, end: null }];
  assert.deepEqual(gapsIn(covered, 0, 5000), [{ start: 2000, end: 3000 }, { start: 0, end: 1000 }]);
  assert.deepEqual(gapsIn(covered, 3100, 9000), []);
  assert.deepEqual(gapsIn(covered, 990, 2010), []);
  assert.deepEqual(gapsIn([], 10, 20), [{ start: 10, end: 20 }]);
});

test('an analysis shows no cause of covered time, and none that has a record', () => {
  const of = (service, since) => ({ service, kind: 'errors', since, until: null });
  const shows = (cause) => isUnrecorded(cause, [{ cause: of('pay', 1100) }], [{ start: 1000, end: null }]);
  assert.deepEqual([of('web', 900), of('web', 1200), of('pay', 900)].map(shows), [true, false, false]);
});

test('only a cause that lasts is marked', () => {
  const of = (service, state, until, more) => ({ id: service, state, impact: { until }, cause: { service }, ...more });
  const incidents = [of('open', 'open', 90), of('over', 'open', 50, { isRecovering: true }), of('young', 'pending', 100), of('later', 'resolved', 150)];
  assert.deepEqual(activeCauses({ incidents, isCovered: true, end: 100 }), [{ service: 'open' }, { service: 'later' }]);
});

test('the pages of all services ask the same about a past gap, and show the causes that concern them', async (t) => {
  const causeIn = (service, namespace, path) => ({ service, namespace, path, since: 1100, until: 1200, requests: { new: [1, 1] } });
  const causes = [causeIn('pay', 'shop', ['web', 'pay']), causeIn('mail', '', ['mail'])];
  const asked = new Set();
  globalThis.location = { search: '' };
  t.mock.method(globalThis, 'fetch', async (url) => {
    if (url.includes('/api/incidents')) return Response.json({ incidents: [], detection: { covered: [{ start: 1500, end: null }] } });
    if (url.includes('/api/counts')) return Response.json({ rows: [] });
    asked.add(url);
    return Response.json({ causes, pending: [] });
  });
  const shown = async (id) => {
    const { incidents } = await new IncidentSource(`{ .own = "${id.service}" }`, id).load({ params: { start: 1000, end: 2000 }, seconds: 1000 });
    return incidents.map(({ cause }) => cause.service).join();
  };
  const pages = [{ service: 'web' }, { service: 'pay' }, { service: 'pay', namespace: 'billing' }, { service: 'mail', namespace: 'shop' }, { service: 'cart' }];
  assert.deepEqual(await Promise.all(pages.map(shown)), ['pay', 'pay', '', 'mail', '']);
  assert.deepEqual([...asked], ['./api/changes?end=1500']);
});

test('a silence is shown only if its onset stays in place', async (t) => {
  globalThis.location = { search: '' };
  const shown = async (onsets) => {
    t.mock.method(globalThis, 'fetch', async (url) => {
      if (url.includes('/api/incidents')) return Response.json({ incidents: [] });
      const silence = { kind: 'calls', isUnattributed: true, since: onsets.shift(), until: null, requests: { new: [1, 1] } };
      return Response.json({ causes: [silence], pending: [] });
    });
    const { incidents } = await new IncidentSource().load({ params: { since: '1h' }, seconds: 3600, isLive: true });
    return incidents.length;
  };
  assert.deepEqual([await shown([1000, 1002]), await shown([1000, 1300])], [1, 0]);
});

test('a cause without a record is followed beyond the analysed time, and grows', async (t) => {
  const causeWith = (affected) => ({ service: 'pay', kind: 'errors', since: 100, until: null, requests: { new: [affected, affected] } });
  t.mock.method(globalThis, 'fetch', async () => Response.json({ causes: [causeWith(50)], missing: [], result: { verdict: 'changed' } }));
  const analysis = Object.assign(new Analysis(0, 400), { causes: [causeWith(30)] });
  await analysis.follow(600, () => true);
  assert.deepEqual([analysis.causes, analysis.followedTo], [[causeWith(50)], 600]);
});

test('the link of a cause without spans leads to its caller', () => {
  const linked = (service, services) => serviceWithSpans({ cause: { service, filter: 'resource.service.name = "pay"', path: ['pay', service] }, services }).service;
  assert.deepEqual([linked('pay', [{ service: 'web' }]), linked('db', [{ service: 'web' }]), linked('db')], ['pay', 'web', 'pay']);
});
