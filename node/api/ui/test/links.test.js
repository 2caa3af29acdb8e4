/** Tests of the links to logs, metrics and other tools. */

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { linksOf, metricQueries } from '../page/core/links.js';

const TRACE = '5b8efff798038103d269b633813fc60c';

/** @type {import('../page/core/links.js').LinkSettings} */
const LINKS = {
  grafana_url: 'https://grafana.example',
  logs_datasource: 'loki',
  metrics_datasource: 'prometheus',
  tenant_label: 'tenant',
  cluster: '',
  tenants: ['a.b'],
  has_span_names: true,
  has_native_histograms: false,
  custom: [
    { name: 'Pod', url: 'https://grafana.example/d/pod?var-pod={pod}&q={x}', pages: [] },
    { name: 'Runbook', url: 'https://wiki.example/{service}', pages: ['incident'] },
  ],
};

/** @type {import('../page/core/links.js').Subject} */
const SERVICE = { page: 'service', service: 'shop-api', fromMs: 1_000_000, toMs: 2_000_000 };
/** @type {import('../page/core/links.js').Subject} */
const SPAN = { ...SERVICE, page: 'span', pod: 'shop-api-1', traceId: TRACE, spanName: 'GET /', attribute: () => 'shop' };

/** @param {import('../page/core/links.js').Subject} subject @param {object} [changes] */
const byName = (subject, changes) => Object.fromEntries(linksOf(subject, { logs_url: '', links: LINKS, ...changes }).map(({ name, url }) => [name, url]));

/** @param {string} url @returns {string[]} */
const queriesOf = (url) => JSON.parse(new URL(url).searchParams.get('panes') ?? '').a.queries.map((/** @type {{ expr: string }} */ { expr }) => expr);

/** Whether the stream selector of a query matches these labels. @param {string} query @param {Record<string, string>} labels */
function selects(query, labels) {
  const matchers = [...query.slice(0, query.indexOf('}')).matchAll(/(\w+)(=~|!=|=)("[^"]*")/g)];
  return matchers.every(([, label, operator, quoted]) => {
    const value = labels[label] ?? '';
    if (operator === '=~') return new RegExp(`^(?:${JSON.parse(quoted)})$`).test(value);
    return (value === JSON.parse(quoted)) === (operator === '=');
  });
}

test('the logs of a pod are found under the labels of OTLP and of Alloy', () => {
  const byOtlp = { service_name: 'shop-api', k8s_namespace_name: 'shop', k8s_pod_name: 'shop-api-1' };
  const byAlloy = { service_name: 'api', namespace: 'shop', pod: 'shop-api-1' };
  const ofAnother = { service_name: 'api', namespace: 'shop', pod: 'bank-api-1' };
  for (const subject of [SPAN, { ...SPAN, pod: '' }, SERVICE, { ...SERVICE, pod: 'shop-api-1' }]) {
    const queries = queriesOf(byName(subject).Logs);
    const found = [byOtlp, byAlloy, ofAnother].map((labels) => queries.filter((query) => selects(query, labels)).length);
    assert.deepEqual(found, [1, 1, 0], queries.join('\n'));
  }
});

test('metrics are those of the reader, the service and the span', () => {
  const [rate] = queriesOf(byName(SPAN).Metrics);
  assert.equal(rate, String.raw`sum(rate(traces_spanmetrics_calls_total{service="shop-api", span_name="GET /", tenant=~"a\\.b"}[5m]))`);
  const other = { ...LINKS, tenant_label: '', has_span_names: false, has_native_histograms: true };
  const latency = queriesOf(byName(SPAN, { links: other }).Metrics)[2];
  assert.equal(latency, 'histogram_quantile(0.95, sum(rate(traces_spanmetrics_latency{service="shop-api"}[5m])))');
});

test('names stay text in queries and addresses', () => {
  const service = 'a"} or {b=`$x [[y]]\\\n\uD800&#';
  const links = byName({ ...SERVICE, page: 'incident', service });
  for (const query of [queriesOf(links.Logs)[0], queriesOf(links.Metrics)[0]]) {
    const quoted = /="(?:[^"\\]|\\.)*"/.exec(query)?.[0].slice(1) ?? '';
    assert.equal(JSON.parse(quoted.replaceAll('\\x', '\\u00')), service.toWellFormed());
    assert.doesNotMatch(query, /\$|\[\[/);
  }
  assert.equal(decodeURIComponent(new URL(links.Runbook).pathname), `/${service.toWellFormed()}`);
});

test('a link of the settings is on its pages, where its placeholders have values', () => {
  assert.deepEqual(Object.keys(byName(SERVICE)), ['Logs', 'Metrics']);
  assert.deepEqual(Object.keys(byName({ ...SERVICE, page: 'incident' })), ['Logs', 'Metrics', 'Runbook']);
  assert.equal(byName(SPAN).Pod, 'https://grafana.example/d/pod?var-pod=shop-api-1&q={x}');
  assert.deepEqual(Object.keys(byName(SPAN, { links: { ...LINKS, grafana_url: '' } })), ['Pod']);
});

test('the template of ui_logs_url replaces the link of a span to Loki, also with an empty value', () => {
  const settings = { logs_url: 'https://logs.example/{trace_id}?tenant={tenant}' };
  assert.equal(byName(SPAN, settings).Logs, `https://logs.example/${TRACE}?tenant=`);
  assert.match(byName(SERVICE, settings).Logs, /^https:\/\/grafana/);
});

test('the queries of a cluster select its own series', () => {
  const queries = metricQueries(SERVICE, { ...LINKS, cluster: 'ops/main' });
  assert.ok(queries.length > 0 && queries.every(({ expr }) => expr.includes('tracing_cluster="ops/main"')));
});
