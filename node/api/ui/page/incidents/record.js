/** One recorded incident. All of it comes from the record, so it looks the same after its spans are thinned. */

/** @import { Detection, Incident } from '../core/incidents.js' */
import { copyButton } from '../components/clipboard.js';
import { saveFile } from '../components/download.js';
import { incidentLinks } from '../components/external_links.js';
import { detectionNote, impactText, incidentCard, ownWindow, surroundings } from '../components/incident_card.js';
import { lineChart } from '../components/line_chart.js';
import { keepFresh, REFRESH_MS } from '../components/refresh.js';
import { ApiError, fetchJson } from '../core/api_client.js';
import { button, el, replace, table } from '../core/dom.js';
import { clock, count, duration, inSeconds, perSecond } from '../core/format.js';
import { SERVICE } from '../core/metrics.js';
import { equals } from '../core/traceql.js';
import { between, go, href } from '../core/url_state.js';

/** @typedef {{ time: number, kind: string, name?: string, withdrawn?: string, service?: string, status?: number, code?: string }} Event */

/**
 * @typedef {object} RecordParts Instants are Unix seconds
 * @property {string} id
 * @property {{ start: number, step: number, requests: number[], affected: number[], micros?: number[] }} chart
 * @property {Event[]} timeline
 * @property {Example[]} examples
 */

/** @typedef {Incident & RecordParts} IncidentRecord */

/**
 * @typedef {object} Example
 * @property {string} traceId
 * @property {boolean} isAffected
 * @property {number} spanCount
 * @property {{ service: string, name: string, offsetMicros: number, durationMicros: number, isError: boolean }[]} spans
 */

/** The part of a chart's width at which the onset or the end stands at the latest. */
const LAST_MARK = 0.8;

/** @type {Record<string, (event: Event) => string>} */
const EVENTS = {
  release: ({ service, name, withdrawn }) => (withdrawn ? `${service} withdrew the release ${withdrawn}, and runs ${name}` : `${service} began to run the release ${name}`),
  pending: () => 'Pending',
  opened: () => 'Opened',
  resolved: () => 'Resolved',
  notifiedOpen: ({ name }) => `${name} was notified that it is open`,
  notifiedResolved: ({ name }) => `${name} was notified that it is resolved`,
  notificationFailed: ({ name, status, code }) => `${name} could not be notified: ${code}${status ? ` (HTTP ${status})` : ''}`,
  noReceiver: () => 'No receiver matched, so nobody was notified',
};

/**
 * @param {IncidentRecord} record
 * @param {string} title
 * @param {(value: number) => string} format
 * @param {import('../components/line_chart.js').Line[]} lines With a point for each step of the record's chart
 */
function chartOf({ start, end, impact, chart, timeline }, title, format, lines) {
  if (chart.requests.length <= 1) return false;
  const drawn = lineChart(
    title,
    format,
    (first, last) => go({ q: `{ ${impact.filter} }`, ...between(first, last) }),
    { zoomsInPlace: true },
  );
  // Empty steps at the end leave room for the label of a late mark after it.
  const length = Math.max(chart.requests.length, Math.ceil(((end ?? start) - chart.start) / chart.step / LAST_MARK));
  const padded = lines.map((line) => ({ ...line, points: Array.from({ length }, (_, at) => line.points[at]) }));
  const ends = Array.from({ length }, (_, at) => (chart.start + (at + 1) * chart.step) * 1000);
  const releases = timeline.filter(({ kind }) => kind === 'release').map(({ time, name = '' }) => ({ ms: time * 1000, text: name }));
  drawn.mark([{ ms: start * 1000, text: 'onset', class: 'error' }, ...(end ? [{ ms: end * 1000, text: 'end' }] : []), ...releases]);
  drawn.show(padded, ends);
  return el('section.part.card', el('h2', title), drawn.element);
}

/** @param {IncidentRecord} record */
function requestsChart(record) {
  const { requests, affected, step } = record.chart;
  return chartOf(record, 'Requests', perSecond, [
    { name: 'all', points: requests.map((sum) => sum / step), class: 'accent' },
    { name: 'affected', points: affected.map((sum) => sum / step), class: 'failed' },
  ]);
}

/** False unless requests are slow or wait. @param {IncidentRecord} record */
function latencyChart(record) {
  const { requests, micros = [] } = record.chart;
  const points = micros.map((sum, at) => (sum > 0 && requests[at] > 0 ? sum / requests[at] / 1e6 : undefined));
  const title = record.impact.harm === 'lag' ? 'Mean wait' : 'Mean latency';
  return points.length > 0 && chartOf(record, title, inSeconds, [{ name: '', points, class: 'accent' }]);
}

/** The service that has the incident's spans. A database, a host or a dead service has none, so it is their caller. Pure. @param {Incident} incident */
export function serviceWithSpans({ cause, services = [] }) {
  const hasSpans = services.some(({ service }) => service === cause.service) || cause.filter.includes(equals(SERVICE, cause.service));
  return hasSpans ? cause : (services[0] ?? { service: cause.path.at(-2) ?? cause.service, namespace: '' });
}

/** @param {Incident} incident @param {HTMLElement | false} chart */
export function cardWithChart(incident, chart) {
  const { id, end, cause } = incident;
  const when = surroundings(incident);
  const { service, namespace } = serviceWithSpans(incident);
  const links = [
    el('a', { href: href(when) }, 'Home at that time'),
    el('a', { href: href({ service, namespace: namespace || null, ...when }) }, service),
    incidentLinks(cause, { id, end }),
  ];
  return el('div.two.incident', incidentCard(incident, { links }), chart);
}

/** @param {IncidentRecord} record */
export const recordView = (record) => cardWithChart(record, latencyChart(record) || requestsChart(record));

/** @param {string} title @param {...import('../core/dom.js').Child} content */
const section = (title, ...content) => el('section.part', el('h2', title), content);

/** @param {IncidentRecord} record */
function servicesView(record) {
  const { services = [] } = record;
  const rows = services.map((one) => [
    [el('a', { href: href({ service: one.service, namespace: one.namespace || null, ...surroundings(record) }) }, one.service), el('span.soft', ` ${one.namespace}`)],
    one.requests > 0 && el('a', { href: href({ q: `{ ${one.filter} }`, ...(one.harm === 'absence' ? surroundings(record) : ownWindow(record)) }) }, impactText(one)),
  ]);
  return rows.length > 0 && section('Affected services', table('affected-services', { Service: '', Requests: '' }, rows));
}

/** @param {IncidentRecord} record */
const effectsView = ({ cause: { effects } }) => effects.length > 0 && section('Effects', el('ul', effects.map(({ message }) => el('li', message))));

/** @param {IncidentRecord} record */
function timelineView({ start, impact, state, isRecovering, timeline }) {
  const events = [
    { time: start, text: 'First affected request' },
    ...(state === 'resolved' || isRecovering ? [{ time: impact.until, text: 'Last affected request' }] : []),
    ...timeline.filter(({ kind }) => kind in EVENTS).map((event) => ({ time: event.time, text: EVENTS[event.kind](event) })),
  ];
  const rows = events.sort((a, b) => a.time - b.time).map(({ time, text }) => [el('time', clock(time * 1000)), text]);
  return section('Timeline', table('incident-timeline', { Time: '', Event: '' }, rows));
}

/** @param {IncidentRecord} record */
const stackTraceView = ({ exception }) =>
  exception?.stackTrace && section(`Stack trace in ${exception.service}`, el('pre.stack-trace', { tabindex: 0 }, el('code', exception.stackTrace)));

/** @param {Example} example */
function exampleView({ traceId, isAffected, spanCount, spans }) {
  const heads = [el('th', 'Service'), el('th', 'Span'), el('th.number', 'Start'), el('th.number', 'Duration')];
  const rows = spans.map((span) =>
    el(
      'tr',
      el('td', span.service),
      el(span.isError ? 'td.error' : 'td', span.isError ? `${span.name} (failed)` : span.name),
      el('td.number', duration(span.offsetMicros * 1000)),
      el('td.number', duration(span.durationMicros * 1000)),
    ),
  );
  return el(
    'section.part',
    el('h2', el('a', { href: href({ trace: traceId }) }, isAffected ? 'Affected trace' : 'Normal trace')),
    el('div.table-scroll', el('table', el('thead', el('tr', heads)), el('tbody', rows))),
    spanCount > spans.length && el('p.soft', `These are the failed and the longest of its ${count(spanCount)} spans.`),
  );
}

/** An id begins with the incident's start. @param {string} id */
const missingView = (id) =>
  el(
    'p.part',
    'There is no record of this incident. It has expired, has ended while it was pending, or lies outside of your view. ',
    el('a', { href: href({ start: parseInt(id, 10) || null }) }, 'Home at that time'),
  );

/** @type {import('../start.js').Module['open']} */
export function open(root, { incident: id = '' }, context) {
  const problems = el('div.problems');
  const place = el('div.overview');
  replace(root, problems, place);
  context.title(`Incident ${id}`);
  const note = el('p.soft.range');
  let drawn = '';
  keepFresh(problems, async () => {
    /** @type {{ incident: IncidentRecord, detection?: Detection, markdown: string, html: string } | undefined} */
    const found = await fetchJson('/api/incidents', { id }).catch((error) => {
      if (!(error instanceof ApiError && error.status === 404)) throw error;
    });
    if (!found) return void replace(place, missingView(id));
    const { incident, detection, markdown, html } = found;
    const download = button('Download', () => saveFile(`incident-${incident.id}.html`, 'text/html', html));
    const head = el('div.trace-head.part', el('h1', `Incident ${incident.id}`), copyButton(markdown, 'Copy as Markdown'), download);
    const isResolved = incident.state === 'resolved';
    // A redrawn chart would forget which of its lines is shown alone.
    if (JSON.stringify(incident) !== drawn) {
      const details = el('div.two', el('div.overview', servicesView(incident), effectsView(incident)), timelineView(incident));
      const charts = el('div.overview', latencyChart(incident), requestsChart(incident));
      replace(place, head, cardWithChart(incident, charts), note, details, stackTraceView(incident), el('div.two', incident.examples.map(exampleView)));
      drawn = JSON.stringify(incident);
    }
    replace(note, !isResolved && detectionNote(detection));
    return isResolved ? undefined : REFRESH_MS;
  });
}
