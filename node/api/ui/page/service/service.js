/** A service's page: its charts with releases, endpoints, errors, callers and callees, statements, pods, and traces. */

import { serviceLabel } from '../components/colour.js';
import { panel } from '../components/panel.js';
import { refresh } from '../components/tables.js';
import { el, set } from '../core/dom.js';
import { SERVICE } from '../core/metrics.js';
import { firstWithSpans, INCOMING, loadQuantiles, loadTraffic, ofKinds, OUTGOING, requestsOf, splitBy } from '../core/requests.js';
import { allowed } from '../core/time_range.js';
import { serviceIs } from '../core/traceql.js';
import { href } from '../core/url_state.js';
import { neighboursPanel } from '../map/calls.js';
import { requestCharts } from '../overview/charts.js';
import { liveScreen } from '../overview/live_screen.js';
import { requestsTable } from '../overview/requests_table.js';
import { listItems, slowestSpans } from '../overview/trace_lists.js';
import { podsPanel } from './pods.js';
import { statementsPanel } from './statements.js';

const QUANTILES = [0.5, 0.95, 0.99];

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const { service = '' } = state;
  const spans = `{ ${serviceIs(service)} }`;
  const candidates = requestsOf(spans);
  const screen = liveScreen(root, state, context, spans);
  const scanned = async () => allowed(await screen.range());
  const forWhom = el('a', { href: href({ q: candidates[0], panel: 'breakdown' }) }, 'For whom?');
  context.title(service);

  /** The slowest requests are sought above the highest percentiles, if there are too many. */
  let slow = { filter: spans, thresholds: [0] };
  const list = el('ol.traces.slowest');
  const slowest = panel('', [el('h2', 'Slowest requests'), list], async () => {
    const { entries, lack } = await slowestSpans(slow.filter, screen.recent(), slow.thresholds);
    refresh(list, listItems(entries));
    return [lack];
  });
  screen.follow(slowest);

  const charts = requestCharts(
    candidates,
    screen.range,
    async (show) =>
      loadTraffic([spans, candidates[1]], SERVICE, await screen.range(), ([all, roots]) => {
        const served = ofKinds(all, INCOMING);
        const requests = served.all.length > 0 ? served : roots;
        show(requests, requests, ofKinds(all, OUTGOING));
      }),
    (filter, seconds) => {
      set(forWhom, { href: href({ q: filter, panel: 'breakdown' }) });
      slow = { filter, thresholds: [0, ...seconds.slice(2)] };
      slowest.load();
    },
  );

  const table = requestsTable('Endpoint', 'name', QUANTILES, ({ name, served }) =>
    el('a.cut', { href: href({ q: served.filter }), title: name }, name || '(no name)'),
  );
  const endpoints = panel('', table.content, async () => {
    const range = await scanned();
    const { filter, series, lack } = await firstWithSpans(candidates, (one) => loadQuantiles(one, ['name'], QUANTILES, range));
    table.showQuantiles(series);
    const lacks = await loadTraffic([filter], 'name', range, ([rates]) =>
      table.showRates(Array.from(splitBy(rates, 'name'), ([name, served]) => ({ name, served }))),
    );
    return [lack, ...lacks];
  });

  const pods = podsPanel(service, candidates, scanned, charts.mark);
  const costly = [neighboursPanel(service, screen.recent), statementsPanel(spans, screen.recent)];
  const head = el(
    'div.trace-head',
    el('h1', serviceLabel(service)),
    el('a', { href: href({ q: spans }) }, 'Traces'),
    forWhom,
    el('a', { href: href({ map: '', service, ...(!state.start && { since: state.since ?? '1h' }) }) }, 'Map around it'),
    el('a', { href: href({ versions: service }) }, 'Compare versions'),
  );
  screen.start(
    [
      [head, screen.changes, charts.element, endpoints.element, screen.errors],
      [...costly, pods].map(({ element }) => element),
      [screen.unfinished, el('div.two', screen.newest, slowest.element)],
    ],
    [...charts.panels, endpoints, pods],
    costly,
  );
}
