/** Home: what changed, rate, errors and percentiles over time, error groups, a table by service, the newest traces and the slowest requests. */

import { changesPanel } from '../components/changes.js';
import { serviceLabel } from '../components/colour.js';
import { panel } from '../components/panel.js';
import { loadCounts } from '../core/counts.js';
import { el } from '../core/dom.js';
import { requestsOf } from '../core/requests.js';
import { Scope } from '../core/scope.js';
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
  const scope = new Scope(state);
  const screen = new LiveScreen(root, scope, context);
  const table = requestsTable('Service', (id) => el('a', { href: scope.link(id) }, serviceLabel(id.service, id.namespace)));
  const changes = changesPanel(scope, { onCauses: table.showCauses });
  const errors = errorsPanel('Errors, where they began', screen.counts.scope, true);
  const charts = chartsPanel('service', scope, async () => {
    const counts = await screen.counts.load();
    table.show(counts);
    return charted(counts);
  });
  const services = panel('', table.content, async () => {
    const calls = await loadCounts('call', await screen.counts.scope(), { rows: 'false' });
    table.showCalls(calls);
    charts.showCalls(calls);
    return [calls.lack];
  });

  const layout = [changes, charts, errors, services].map(({ element }) => element);
  screen.start(layout, { counted: [charts, services, errors], urgent: [changes] });
  return { update: charts.update };
}
