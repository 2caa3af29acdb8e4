/**
 * A property test with a real node as its judge: every filter that the page builds from a span finds that span.
 *
 *     node node/api/ui/test/filters_on_node.js OTLP_HTTP_URL QUERY_URL
 *
 * The node must have no other spans. The page's own modules make the requests and read the answers.
 */

import assert from 'node:assert/strict';

import { attributeNames, attributeValues } from '../page/components/query_input.js';
import { fetchJson, fetchTrace } from '../page/core/api_client.js';
import { loadCounts, spansOf as countedSpans } from '../page/core/counts.js';
import { inEnvironment } from '../page/core/environment.js';
import { loadGroups } from '../page/core/errors.js';
import { queryMetrics, SERVICE, total } from '../page/core/metrics.js';
import { asSubstring, attribute, isQueryable, labelIs, queryOf, rootIs, withFilter } from '../page/core/traceql.js';
import { Scope } from '../page/core/scope.js';
import { windowOf } from '../page/core/url_state.js';
import { callOf } from '../page/map/calls.js';
import { cellOf, withColumns } from '../page/search/columns.js';
import { chipsOf } from '../page/search/filters.js';
import { foundOf, spansOf } from '../page/search/results.js';
import { condition } from '../page/trace/attribute_value.js';
import { toTrace } from '../page/trace/spans.js';
import { attributeFilter, spanNameFilter } from '../page/usage/usage.js';
import { random, SEED } from './random.js';

const TRACES = 60;
const KINDS = { server: 2, client: 3, producer: 4 };
const INTEGERS = ['0', '-7', '9007199254740993', '9223372036854775807', '-9223372036854775808'];
const DOUBLES = [0.1, -2.5, 3, 1e-7, 5e-324, 2 ** 62, 1e20, 1e21, -1e300, 'NaN', 'Infinity', '-Infinity'];
/** The fields that facets and error groups offer, besides attributes. */
const GROUPED = [SERVICE, 'name', 'kind', 'status', 'statusMessage', 'span:failed', 'span:error', 'span:statement', 'llm:model', 'llm:user'];

const [otlpUrl, queryUrl] = process.argv.slice(2);
const window = windowOf({ since: '1h' });
const { below, pick, text } = random();

const fetchUrl = fetch;
globalThis.location = { search: '', href: queryUrl };
// Without the screen's signal, for whose many listeners Node.js warns.
globalThis.fetch = (path, request) => fetchUrl(new URL(path, queryUrl), { ...request, signal: null });

/** Some texts are longer than the names that the node counts, and some longer than its answers show. */
const anyText = () => (below(6) > 0 ? text() : `${text()}x`.repeat(3000).slice(0, pick([300, 2040, 3000])).toWellFormed());

const anyScalar = () =>
  pick([
    { stringValue: anyText() },
    { stringValue: anyText() },
    { intValue: pick(INTEGERS) },
    { doubleValue: pick(DOUBLES) },
    { boolValue: below(2) === 0 },
  ]);

function anyValue() {
  const values = Array.from({ length: below(3) }, anyScalar);
  const others = [{ arrayValue: { values } }, { kvlistValue: { values: [{ key: text(), value: anyScalar() }] } }, { bytesValue: 'AP8=' }, {}];
  return below(5) > 0 ? anyScalar() : pick(others);
}

const anyAttributes = (count) => [...new Set(Array.from({ length: count }, text))].map((key) => ({ key, value: anyValue() }));

/** Attributes with a meaning to the node. Most have a text, and some are absent or of another type. */
const known = (...keys) =>
  keys.filter(() => below(8) > 0).map((key) => ({ key, value: below(8) > 0 ? { stringValue: anyText() } : anyScalar() }));

/** A request with random attributes in every scope, and a call below it. @param {number} number */
function anyTrace(number) {
  const traceId = number.toString(16).padStart(32, 'a');
  const time = (ms) => `${Date.now() - 60_000 + ms}000000`;
  const times = { traceId, startTimeUnixNano: time(0), endTimeUnixNano: time(5) };
  const request = {
    ...times,
    spanId: '1'.repeat(16),
    name: number === 0 ? 'GET /api/v1.0/users/{id}' : anyText(),
    kind: KINDS.server,
    status: { code: pick([0, 2]), message: anyText() },
    attributes: [...anyAttributes(3), ...known('gen_ai.request.model', 'user.id', 'db.query.text')],
    events: [{ name: anyText(), timeUnixNano: time(1), attributes: anyAttributes(1) }],
    links: [{ traceId: 'b'.repeat(32), spanId: 'b'.repeat(16), attributes: anyAttributes(1) }],
  };
  const peer = pick([
    { kind: KINDS.client, attributes: known('server.address') },
    { kind: KINDS.client, attributes: known('db.system.name', 'db.namespace') },
    { kind: KINDS.producer, attributes: known('messaging.system', 'messaging.destination.name') },
  ]);
  const call = { ...times, spanId: '2'.repeat(16), parentSpanId: request.spanId, name: anyText(), ...peer };
  const names = known('service.name', pick(['k8s.namespace.name', 'service.namespace']), 'k8s.pod.name', 'service.version', 'deployment.environment');
  return {
    resource: { attributes: [...names, ...anyAttributes(1)] },
    scopeSpans: [{ scope: { name: 'test', attributes: anyAttributes(1) }, spans: [request, call] }],
  };
}

const faults = [];
let checked = 0;

/** Notes a fault, so that one run lists them all. @param {string} what @param {string} q @param {() => Promise<boolean>} holds */
async function check(what, q, holds) {
  checked += 1;
  const fault = await holds().then((isTrue) => !isTrue && 'misses', ({ message }) => message);
  if (fault) faults.push(`${what}: ${JSON.stringify(q.replace(/(.{120}).{50,}(.{120})/s, '$1 […] $2'))}: ${fault}`);
}

const search = async (q) => (await fetchJson('/api/search', { q, ...window.params })).traces ?? [];

/** The filters of a trace's details, of the facets and proposals of a search for it, and of the usage screen. @param {string} id */
async function checkTrace(id) {
  const span = toTrace((await fetchTrace(id)).trace).spans.find(({ sent }) => !sent.parentSpanId);
  const own = `{ trace:id = "${id}" && kind = server }`;
  const finds = (what, q) => check(what, q, async () => (await search(withFilter(withFilter(q, `trace:id = "${id}"`), 'kind = server'))).length > 0);

  async function checkFacet(field) {
    await check('facet', field, async () => {
      const { series } = await queryMetrics(`${own} | count_over_time() by (${field})`, window.params);
      for (const { labels } of series) await finds('facet', `{ ${labelIs(field, Object.values(labels)[0])} }`);
      return series.length > 0;
    });
  }

  async function checkAttribute(scope, pair, proposedNames) {
    const { key = '', value: { stringValue } = {} } = pair;
    const field = attribute(scope, key);
    const filter = condition(scope, pair);
    if (!isQueryable(key)) {
      await check('none offered', field, async () => !filter && !proposedNames.includes(field));
      return;
    }
    await checkFacet(field);
    if (!filter) return;
    await finds('filter', `{ ${filter} }`);
    const excluding = withFilter(own, condition(scope, pair, '!='));
    await check('exclude', excluding, async () => (await search(excluding)).length === 0);
    await finds('chip', chipsOf(withFilter(`{ ${filter} }`, 'name = "other"'))[0][1].without);
    // The node has added this attribute to the trace, so the store does not list it.
    if (stringValue === 'unknown_service') return;
    await finds('usage', attributeFilter(`${scope}.${key}`));
    await check('proposed name', field, async () => proposedNames.includes(field));
    await check('proposed values', field, async () => {
      const proposed = await attributeValues(field, { q: own, ...window.params });
      for (const [value] of proposed) await finds('proposed value', `{ ${field} = ${value} }`);
      return proposed.length > 0 || stringValue === '';
    });
    if (scope !== 'span' || !stringValue) return;
    for (const q of [queryOf(`"${stringValue}"`)].filter((one) => one.startsWith('{ .* =~'))) {
      await finds('words', q);
      await finds('substring', asSubstring(q));
    }
    await check('column', field, async () => cellOf(spansOf(foundOf((await search(withColumns(own, [field])))[0]))[0], field) === stringValue);
  }

  const proposedNames = (await attributeNames({ q: own, ...window.params })).map(([name]) => name);
  const sources = { span: span.sent, resource: span.resource, event: span.sent.events[0], link: span.sent.links[0], instrumentation: span.scope };
  for (const [scope, { attributes = [] }] of Object.entries(sources)) {
    for (const pair of attributes) await checkAttribute(scope, pair, proposedNames);
  }
  for (const field of GROUPED) await checkFacet(field);
  await finds('root', `{ ${rootIs(span)} }`);
  await finds('span name', spanNameFilter(span.service, span.name));
}

/** The links of services, endpoints, pods, releases, calls, error groups and environments find at least the spans that were counted. */
async function checkCounts() {
  const covers = (what, q, count) =>
    check(what, q, async () => total((await queryMetrics(`${q} | count_over_time()`, window.params)).series) >= count);
  const scope = new Scope({}).during(window);
  const { rows, environments } = await loadCounts('service', scope);
  assert.ok(rows.length > 0 && environments.length > 0);
  for (const row of rows) await covers('service', countedSpans(row), row.count);
  for (const name of environments) await covers('environment', inEnvironment('{ }', name), 1);
  for (const row of (await loadCounts('operation', scope)).rows) await covers('endpoint', countedSpans(row), row.count);
  for (const row of (await loadCounts('pod', scope)).rows) {
    if (row.pod) await covers('pod', `{ ${row.podFilter} }`, row.count);
    if (row.release) await covers('release', `{ ${row.releaseFilter} }`, row.count);
  }
  for (const row of (await loadCounts('call', scope)).rows) {
    await covers('call', callOf(row, '{ }').q, row.count);
    const type = { database: 'database', host: 'host', produces: 'queue' }[row.type];
    // The API refuses a parameter with a NUL, so such a peer has no page.
    const hasPage = type && !`${row.peer}${row.system}`.includes('\0');
    const { all } = hasPage ? await loadCounts('call', scope.narrowed({ peer: row.peer, type, system: row.system })) : {};
    if (all) await covers('peer', countedSpans(all), all.count);
  }
  for (const caller of (await loadCounts('call', scope)).callers) await covers('caller', countedSpans(caller), caller.count);
  const { groups } = await loadGroups(scope.narrowed({ origin: 'service' }), { limit: 1000 });
  assert.ok(groups.length > 0);
  for (const group of groups) await covers('error group', `{ ${group.filter} }`, group.count);
}

console.log(`VIVACE_SEED=${SEED}`);
const resourceSpans = Array.from({ length: TRACES }, (_, number) => anyTrace(number));
const request = { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify({ resourceSpans }) };
const response = await fetchUrl(new URL('/v1/traces', otlpUrl), request);
assert.ok(response.ok, await response.text());
for (const { scopeSpans } of resourceSpans) await checkTrace(scopeSpans[0].spans[0].traceId);
await checkCounts();
console.log([...faults, `${faults.length} faults in ${checked} checks`].join('\n'));
process.exitCode = faults.length > 0 ? 1 : 0;
