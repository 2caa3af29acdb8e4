/** Home: what changed, rate, errors and percentiles over time, error groups, a table by service, the newest traces and the slowest requests. */

import { changesPanel } from '../components/changes.js';
import { serviceLabel } from '../components/colour.js';
import { panel } from '../components/panel.js';
import { loadCounts, together } from '../core/counts.js';
import { el } from '../core/dom.js';
import { callsOf, requestsOf } from '../core/requests.js';
import { href } from '../core/url_state.js';
import { chartsPanel } from './charts.js';
import { errorsPanel } from './error_groups.js';
import { LiveScreen } from './live_screen.js';
import { requestsTable } from './requests_table.js';

/**
 * A request counts once, however many services it passes. While no root fails, the errors of the services below are shown.
 * @param {import('../core/counts.js').Counts} counts
 * @returns {import('./charts.js').Charted}
 */
function charted(counts) {
  const served = /** @type {const} */ ({ curves: 'all', filter: requestsOf('{ }', counts.rows[0]) });
  if (!counts.roots) return { counts, requests: served, title: 'Requests to all services' };
  const roots = /** @type {const} */ ({ curves: 'roots', filter: `{ ${counts.roots.filter} }` });
  return { counts, requests: roots, judged: counts.roots.failed > 0 ? roots : served };
}

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const screen = new LiveScreen(root, state, context, '{ }');
  const table = requestsTable('Service', ['p50', 'p95', 'p99'], (id) => el('a', { href: href(id) }, serviceLabel(id.service, id.namespace)));
  const changes = changesPanel(state, '{ }', table.showCauses);
  const errors = errorsPanel('Errors, where they began', {}, screen.counts.range, { errors: '' });
  const charts = chartsPanel('service', {}, async () => {
    const counts = await screen.counts.load();
    table.show(counts);
    return charted(counts);
  });
  const services = panel('', table.content, async () => {
    const { callers, lack } = await loadCounts('call', await screen.counts.range(), { rows: 'false' });
    table.showCalls(callers);
    charts.showCalls(together(callers), callsOf('{ }'));
    return [lack];
  });

  const layout = [changes, charts, errors, services].map(({ element }) => element);
  screen.start(layout, { counted: [charts, services, errors], urgent: [changes] });
  return { update: charts.update };
}
