/** A service's page: its charts with releases, endpoints, errors, callers and callees, statements, pods, and traces. */

import { serviceLabel } from '../components/colour.js';
import { externalLinks } from '../components/external_links.js';
import { panel } from '../components/panel.js';
import { scanPanel } from '../components/scan_panel.js';
import { refresh } from '../components/tables.js';
import { loadCounts, together, stepsIn } from '../core/counts.js';
import { el, set } from '../core/dom.js';
import { callsOf, inService, requestsOf } from '../core/requests.js';
import { edges, href, windowOf } from '../core/url_state.js';
import { requestCharts } from '../overview/charts.js';
import { errorsPanel, ORIGIN_IN_SERVICE } from '../overview/error_groups.js';
import { LiveScreen } from '../overview/live_screen.js';
import { requestsTable } from '../overview/requests_table.js';
import { listItems, slowestSpans } from '../overview/trace_lists.js';
import { neighboursPanel } from './neighbours.js';
import { podsPanel } from './pods.js';
import { statementsPanel } from './statements.js';

/**
 * Steps of the curve of an endpoint. The node counts whole steps, so those of the charts give the same range. From a day on, hours are
 * cheaper to read.
 * @param {import('../core/url_state.js').Window} range
 */
const endpointSteps = (range) => (range.seconds < 86_400 ? stepsIn(range) : 30);
/** Among more requests, enough lie above the 95th percentile to fill the list of the slowest. */
const BUSY_REQUESTS = 2000;

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const { service = '', namespace } = state;
  const id = { service, namespace };
  const spans = `{ ${inService(id)} }`;
  const screen = new LiveScreen(root, state, context, spans);
  const groupBy = el('a', { href: href({ q: requestsOf(spans), panel: 'breakdown' }) }, 'Group by');
  context.title(service);

  const list = el('ol.traces.slowest');
  const slowest = scanPanel('', 'Slowest requests', list, screen.counts.scope, async (part) => {
    const counts = (await screen.counts.latest())?.counts;
    const row = counts?.rows[0];
    const isBusy = counts?.quickScan && row && (row.count * part.seconds) / (counts.end - counts.start) > BUSY_REQUESTS;
    // They are sought above the highest percentiles, if there are too many.
    const thresholds = row ? [isBusy ? row.p95 : 0, row.p99, row.p9999].map((seconds) => 0.97 * seconds) : [0];
    const { entries, lack } = await slowestSpans(requestsOf(spans, row), part, thresholds);
    refresh(list, listItems(entries));
    return [lack];
  });

  const charts = requestCharts();
  const requests = panel('', charts.element, async () => {
    const counts = await screen.counts.load();
    const served = { curves: counts.all, filter: requestsOf(spans, counts.rows[0]) };
    charts.show(counts, served, served);
    set(groupBy, { href: href({ q: served.filter, panel: 'breakdown' }) });
    return [counts.lack];
  });

  const table = requestsTable(
    'Endpoint',
    ['p50', 'p95', 'p99'],
    (own, name) =>
      el('a.cut', { href: href({ ...id, ...own, endpoint: name }), title: name }, name || '(no name)', own.namespace && el('span.soft', ` ${own.namespace}`)),
    namespace,
  );
  const endpoints = panel('', table.content, async () => {
    const range = await screen.counts.range();
    const counts = await loadCounts('operation', range, { ...id, steps: endpointSteps(range) });
    table.show(counts);
    return [counts.lack];
  });

  const pods = podsPanel(id, screen.counts.range, charts.mark);
  const neighbours = neighboursPanel(id, screen.counts.range, (callers) => charts.showCalls(together(callers), callsOf(spans)));
  const statements = statementsPanel(spans, screen.counts.scope);
  const errors = errorsPanel('Errors', spans, ORIGIN_IN_SERVICE, screen.counts.failureScope);
  const head = el(
    'div.trace-head',
    el('h1', serviceLabel(service, namespace)),
    el('a', { href: href({ q: spans }) }, 'Traces'),
    groupBy,
    el('a', { href: href({ map: '', ...id, ...(!state.start && { since: state.since ?? '1h' }) }) }, 'Service map'),
    el('a', { href: href({ versions: service }) }, 'Compare versions'),
    el('a', { href: href({ instrumentation: '', ...id }) }, 'Check instrumentation'),
    externalLinks(() => {
      const [fromMs, toMs] = edges(windowOf(state));
      return { page: 'service', ...id, fromMs, toMs };
    }),
  );
  screen.start(
    [
      [head, screen.changes.element, requests.element, endpoints.element, errors.element],
      [neighbours, statements, pods].map(({ element }) => element),
      [screen.unfinished, el('div.two', screen.newest, slowest.element)],
    ],
    { counted: [requests, endpoints, neighbours, pods], scanned: [errors, slowest], costly: [statements] },
  );
}
