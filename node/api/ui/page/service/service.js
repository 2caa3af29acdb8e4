/** A service's page: its charts with releases, endpoints, errors, callers and callees, statements, pods, and traces. */

import { changesPanel } from '../components/changes.js';
import { namespaceName, serviceTitle } from '../components/colour.js';
import { externalLinks } from '../components/external_links.js';
import { panel } from '../components/panel.js';
import { loadCounts, rowStepsIn, spansOf } from '../core/counts.js';
import { el, set } from '../core/dom.js';
import { requestsOf } from '../core/requests.js';
import { Scope } from '../core/scope.js';
import { edges } from '../core/url_state.js';
import { chartsPanel } from '../overview/charts.js';
import { errorsPanel } from '../overview/error_groups.js';
import { LiveScreen } from '../overview/live_screen.js';
import { requestsTable } from '../overview/requests_table.js';
import { neighboursPanel } from './neighbours.js';
import { podsPanel } from './pods.js';
import { statementsPanel } from './statements.js';

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const scope = Scope.ofService(state);
  const { id, spans } = scope;
  const screen = new LiveScreen(root, scope, context);
  const groupBy = el('a', { href: scope.searchLink(requestsOf(spans), { panel: 'breakdown' }) }, 'Group by');
  context.title(id.service);

  const changes = changesPanel(scope);
  const charts = chartsPanel('service', scope, async () => {
    const counts = await screen.counts.load();
    if (counts.all) set(groupBy, { href: scope.searchLink(spansOf(counts.all), { panel: 'breakdown' }) });
    return { counts };
  });

  const table = requestsTable('Endpoint', (own, name) =>
    el('a.cut', { href: scope.link({ ...id, ...own, endpoint: name }), title: name }, name || '(no name)', own.namespace !== undefined && el('span.soft', ` ${namespaceName(own.namespace)}`)),
  );
  const endpoints = panel('', table.content, async () => {
    const asked = await screen.counts.scope();
    const counts = await loadCounts('operation', asked, { steps: rowStepsIn(asked.window) });
    table.show(counts);
    return [counts.lack];
  });

  const pods = podsPanel(screen.counts.scope, charts.mark);
  const neighbours = neighboursPanel(id, screen.counts.scope, charts.showCalls);
  const statements = statementsPanel(async () => scope);
  const errors = errorsPanel('Errors', screen.counts.scope, true);
  const head = el(
    'div.trace-head',
    el('h1', serviceTitle(id)),
    el('a', { href: scope.searchLink(spans) }, 'Traces'),
    groupBy,
    el('a', { href: scope.link({ map: '', ...id }) }, 'Service map'),
    el('a', { href: scope.link({ versions: id.service, namespace: id.namespace }) }, 'Compare versions'),
    el('a', { href: scope.link({ instrumentation: '', ...id }) }, 'Check instrumentation'),
    externalLinks(() => {
      const [fromMs, toMs] = edges(scope.window);
      return { page: 'service', ...id, fromMs, toMs };
    }),
  );
  const counted = [charts, endpoints, errors, neighbours, statements, pods];
  screen.start([head, changes.element, counted.map(({ element }) => element)], { counted, urgent: [changes] });
  return { update: charts.update };
}
