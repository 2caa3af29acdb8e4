/**
 * Home: what changed, error groups, rate, errors and percentiles over time, a table by service, and the newest and slowest traces.
 *
 * The charts and the table cover any window. The other parts scan spans, and may cover a part of it.
 */

import { serviceLabel } from '../components/colour.js';
import { panel } from '../components/panel.js';
import { scanPanel } from '../components/scan_panel.js';
import { refresh } from '../components/tables.js';
import { loadCounts, together } from '../core/counts.js';
import { el } from '../core/dom.js';
import { callsOf, requestsOf } from '../core/requests.js';
import { href } from '../core/url_state.js';
import { requestCharts } from './charts.js';
import { errorsPanel, ORIGIN_IN_TRACE } from './error_groups.js';
import { LiveScreen } from './live_screen.js';
import { requestsTable } from './requests_table.js';
import { listItems, searchTraces } from './trace_lists.js';

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const screen = new LiveScreen(root, state, context, '{ }', (services) => table.showCauses(services));
  const errors = errorsPanel('Errors, where they began', '{ }', ORIGIN_IN_TRACE, screen.counts.failureScope);
  const table = requestsTable('Service', ['p50', 'p95', 'p99'], (id) => el('a', { href: href(id) }, serviceLabel(id.service, id.namespace)));
  const charts = requestCharts();
  const requests = panel('', charts.element, async () => {
    const counts = await screen.counts.load();
    const served = { curves: counts.all, filter: requestsOf('{ }', counts.rows[0]) };
    // A request counts once, however many services it passes. While no root fails, the errors of the services below are shown.
    const roots = { curves: counts.roots, filter: `{ ${counts.roots?.filter} }` };
    if (counts.roots) charts.show(counts, roots, counts.roots.failed > 0 ? roots : served);
    else charts.show(counts, served, served, 'Requests to all services');
    table.show(counts);
    return [counts.lack];
  });
  const services = panel('', table.content, async () => {
    await screen.counts.headStart();
    const { callers, lack } = await loadCounts('call', await screen.counts.range(), { rows: 'false' });
    table.showCalls(callers);
    charts.showCalls(together(callers), callsOf('{ }'));
    return [lack];
  });
  const list = el('ol.traces.slowest');
  const slowest = scanPanel('', 'Longest traces', list, screen.counts.longestScope, async (part) => {
    const { entries, lack } = await searchTraces('{ }', part, { isSlowest: true, isBusy: screen.counts.isBusy });
    refresh(list, listItems(entries));
    return [lack];
  });

  screen.start(
    [screen.changes.element, requests.element, errors.element, services.element, screen.unfinished, el('div.two', screen.newest, slowest.element)],
    { counted: [requests, services], scanned: [errors, slowest] },
  );
}
