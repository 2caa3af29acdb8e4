/** Home: what changed, rate, errors and percentiles over time, error groups, a table by service, the newest traces and the slowest requests. */

import { changesPanel } from '../components/changes.js';
import { serviceTitle } from '../components/colour.js';
import { panel } from '../components/panel.js';
import { loadCounts } from '../core/counts.js';
import { el } from '../core/dom.js';
import { Scope } from '../core/scope.js';
import { chartsPanel } from './charts.js';
import { errorsPanel } from './error_groups.js';
import { LiveScreen } from './live_screen.js';
import { requestsTable } from './requests_table.js';

/**
 * A request counts once, however many services it passes. A failure that a retry has made up for is no failed request.
 * @param {import('../core/counts.js').Counts} counts
 * @returns {import('./charts.js').Charted}
 */
function charted(counts) {
  return counts.roots ? { counts, of: 'roots' } : { counts, title: 'Requests to all services' };
}

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const scope = new Scope(state);
  const screen = new LiveScreen(root, scope, context);
  const table = requestsTable('Service', (id) => el('a', { href: scope.link(id) }, serviceTitle(id)));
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
