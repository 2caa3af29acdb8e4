/**
 * The links from a span, a service or an incident to other tools: logs and metrics in Grafana, and those of the settings. Pure.
 *
 * Users' text enters an address only percent-encoded, and LogQL or PromQL only through `literal`.
 */

import { escapeRegex, literal } from './traceql.js';

/**
 * @typedef {object} LinkSettings
 * @property {string} grafana_url
 * @property {string} logs_datasource
 * @property {string} metrics_datasource
 * @property {string} tenant_label
 * @property {string} cluster
 * @property {string[]} tenants
 * @property {boolean} has_span_names Whether the label `span_name` has the names as they were sent
 * @property {boolean} has_native_histograms
 * @property {{ name: string, url: string, pages: string[] }[]} custom
 */

/**
 * The span, service or incident that a link is about.
 * @typedef {object} Subject
 * @property {'span' | 'service' | 'incident'} page
 * @property {string} service
 * @property {number} fromMs
 * @property {number} toMs
 * @property {string} [namespace]
 * @property {string} [pod]
 * @property {string} [traceId]
 * @property {string} [spanId]
 * @property {string} [spanName]
 * @property {string} [incidentId]
 * @property {(scope: string, key: string) => string} [attribute]
 */

/** @typedef {{ name: string, url: string }} Link */

const PLACEHOLDER = /\{(?:(span|resource)\.)?([\w./-]+)\}/g;
/** Log lines are stamped by other clocks, often on arrival. */
export const LOGS_MARGIN_MS = 60_000;
/** A graph needs some samples on both sides of a span. */
const GRAPH_MARGIN_MS = 15 * 60_000;

/**
 * Fills the placeholders of a template. Other braces stay, since LogQL and JSON have their own.
 * @param {string} template
 * @param {Subject} subject
 * @param {string} tenant
 */
function fill(template, subject, tenant) {
  /** @type {Record<string, string | number | undefined>} */
  const values = {
    trace_id: subject.traceId,
    span_id: subject.spanId,
    incident_id: subject.incidentId,
    service: subject.service,
    namespace: subject.namespace,
    pod: subject.pod,
    tenant,
    start_ms: subject.fromMs,
    end_ms: subject.toMs,
    start_iso: new Date(subject.fromMs).toISOString(),
    end_iso: new Date(subject.toMs).toISOString(),
  };
  let isComplete = true;
  const url = template.replace(PLACEHOLDER, (whole, scope, name) => {
    if (!scope && !Object.hasOwn(values, name)) return whole;
    const value = String((scope ? subject.attribute?.(scope, name) : values[name]) ?? '');
    isComplete &&= value !== '';
    return encodeURIComponent(value.toWellFormed());
  });
  return { url, isComplete };
}

/** @param {string} text */
const patternOrAbsent = (text) => literal(`(${escapeRegex(text)})?`);

/**
 * Logs that arrive by OTLP have the labels `k8s_namespace_name` and `k8s_pod_name`. Alloy's have `namespace` and `pod`, and often
 * another `service_name` than the spans. A selector has no "or" between labels, so each label has to be equal or absent.
 * @param {string} pod
 * @param {string} [namespace]
 */
function podSelector(pod, namespace) {
  const matchers = [
    'service_name=~".+"',
    ...(namespace ? ['namespace', 'k8s_namespace_name'].map((label) => `${label}=~${patternOrAbsent(namespace)}`) : []),
    ...['pod', 'k8s_pod_name'].map((label) => `${label}=~${patternOrAbsent(pod)}`),
  ];
  return `{${matchers.join(', ')}}`;
}

/** The streams of a service, and those of the pods that are named after it. @param {string} service */
function serviceSelectors(service) {
  const pods = literal(`${escapeRegex(service)}-.+`);
  return [`{service_name=${literal(service)}}`, `{pod=~${pods}, service_name!=${literal(service)}}`];
}

/** @param {Subject} subject @returns {string[]} */
export function logQueries({ service, pod, traceId, attribute }) {
  const selectors = pod ? [podSelector(pod, attribute?.('resource', 'k8s.namespace.name'))] : serviceSelectors(service);
  if (traceId) {
    const inLine = `label_format has_trace_id=\`{{ contains ${literal(traceId)} __line__ }}\``;
    return selectors.map((selector) => `${selector} | ${inLine} | has_trace_id="true" or trace_id=${literal(traceId)}`);
  }
  return pod ? [`${selectors[0]} | pod=${literal(pod)} or k8s_pod_name=${literal(pod)}`] : selectors;
}

/** @param {Subject} subject @param {LinkSettings} links @returns {{ legendFormat: string, expr: string }[]} */
export function metricQueries({ service, spanName }, links) {
  const matchers = [
    `service=${literal(service)}`,
    spanName === undefined ? 'span_kind=~"SPAN_KIND_SERVER|SPAN_KIND_CONSUMER"' : links.has_span_names && `span_name=${literal(spanName)}`,
    links.tenant_label && `${links.tenant_label}=~${literal(links.tenants.map(escapeRegex).join('|'))}`,
    links.cluster && `tracing_cluster=${literal(links.cluster)}`,
  ];
  const series = matchers.filter(Boolean).join(', ');
  const durations = links.has_native_histograms
    ? `sum(rate(traces_spanmetrics_latency{${series}}[5m]))`
    : `sum by (le) (rate(traces_spanmetrics_latency_bucket{${series}}[5m]))`;
  return [
    { legendFormat: 'Request rate', expr: `sum(rate(traces_spanmetrics_calls_total{${series}}[5m]))` },
    { legendFormat: 'Failed requests', expr: `sum(rate(traces_spanmetrics_calls_total{${series}, status_code="STATUS_CODE_ERROR"}[5m]))` },
    { legendFormat: 'Latency, 95th percentile', expr: `histogram_quantile(0.95, ${durations})` },
  ];
}

/**
 * The address of Grafana's Explore with one pane.
 * @param {string} grafanaUrl
 * @param {{ datasource: string, queries: { expr: string }[], fromMs: number, toMs: number }} pane
 */
function exploreUrl(grafanaUrl, { datasource, queries, fromMs, toMs }) {
  // Grafana replaces its variables, which are written `$name` or `[[name]]`, also inside a string.
  const escaped = (/** @type {string} */ expr) => expr.replaceAll('$', '\\x24').replaceAll('[[', '[\\x5b');
  const numbered = queries.map((query, at) => ({ refId: 'ABC'[at], ...query, expr: escaped(query.expr) }));
  const panes = { a: { datasource, queries: numbered, range: { from: `${Math.floor(fromMs)}`, to: `${Math.ceil(toMs)}` } } };
  return `${grafanaUrl}/explore?schemaVersion=1&panes=${encodeURIComponent(JSON.stringify(panes))}`;
}

/**
 * @param {Subject} subject
 * @param {{ logs_url: string, links: LinkSettings }} settings
 * @param {string} [tenant] The tenant that was chosen on the page
 * @returns {Link[]}
 */
export function linksOf(subject, { logs_url: logsTemplate, links }, tenant = '') {
  const { fromMs, toMs, page } = subject;
  const found = [];
  if (logsTemplate && page === 'span') {
    found.push({ name: 'Logs', url: fill(logsTemplate, subject, tenant).url });
  } else if (links.grafana_url && links.logs_datasource) {
    const queries = logQueries(subject).map((expr) => ({ expr }));
    found.push({ name: 'Logs', url: exploreUrl(links.grafana_url, { datasource: links.logs_datasource, queries, fromMs, toMs }) });
  }
  if (links.grafana_url && links.metrics_datasource) {
    const margin = page === 'span' ? GRAPH_MARGIN_MS : 0;
    const pane = { datasource: links.metrics_datasource, queries: metricQueries(subject, links), fromMs: fromMs - margin, toMs: toMs + margin };
    found.push({ name: 'Metrics', url: exploreUrl(links.grafana_url, pane) });
  }
  for (const { name, url: template, pages } of links.custom) {
    const { url, isComplete } = fill(template, subject, tenant || links.tenants.join('|'));
    if (isComplete && (pages.length === 0 || pages.includes(page))) found.push({ name, url });
  }
  return found;
}
