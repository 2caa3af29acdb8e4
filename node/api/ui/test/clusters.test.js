import assert from 'node:assert/strict';
import { test } from 'node:test';

import { clusterChoices, isLocalAnalysis, isMerged } from '../page/core/clusters.js';
import { next } from '../page/core/url_state.js';

test('the choice of clusters stays while the reader moves between screens', () => {
  assert.deepEqual(next({ q: '{}', clusters: 'all' }, { trace: '1' }), { trace: '1', clusters: 'all' });
  assert.deepEqual(next({ q: '{}', counted: '7', clusters: 'all' }, { q: '{}', counted: '7', clusters: 'us' }), { q: '{}', clusters: 'us' });
});

test('the selector offers each cluster, all of them, and whatever the address names', () => {
  const usual = [['', 'eu'], ['us', 'us'], ['all', 'All clusters']];
  for (const chosen of ['', 'us', 'all']) assert.deepEqual(clusterChoices(['eu', 'us'], chosen), usual);
  assert.deepEqual(clusterChoices(['eu', 'us'], 'eu,us'), [...usual, ['eu,us', 'eu,us']]);
});

test('a route that reads spans is either merged or local', () => {
  const merged = ['/api/counts', '/api/errors/1', '/api/incidents', '/api/metrics/query', '/api/search', '/api/v2/traces/1', '/api/v2/search/tags'];
  const local = ['/api/changes', '/api/compare', '/api/calltree', '/api/instrumentation'];
  const all = [...merged, ...local, '/api/status/ui', '/api/usage', '/api/file', '/api/sign-in'];
  assert.deepEqual([all.filter(isMerged), all.filter(isLocalAnalysis)], [merged, local]);
});
