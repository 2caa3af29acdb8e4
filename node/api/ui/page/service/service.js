/** A service's page: its charts with releases, endpoints, errors, callers and callees, statements, pods, and traces. */

import { changesPanel } from '../components/changes.js';
import { serviceLabel } from '../components/colour.js';
import { externalLinks } from '../components/external_links.js';
import { panel } from '../components/panel.js';
import { loadCounts, rowStepsIn, together } from '../core/counts.js';
import { el, set } from '../core/dom.js';
import { callsOf, inService, requestsOf } from '../core/requests.js';
import { edges, href, windowOf } from '../core/url_state.js';
import { chartsPanel } from '../overview/charts.js';
import { errorsPanel } from '../overview/error_groups.js';
import { LiveScreen } from '../overview/live_screen.js';
import { requestsTable } from '../overview/requests_table.js';
import { neighboursPanel } from './neighbours.js';
import { podsPanel } from './pods.js';
import { statementsPanel } from './statements.js';

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const { service = '', namespace } = state;
  const id = { service, namespace };
  const spans = `{ ${inService(id)} }`;
  const screen = new LiveScreen(root, state, context, spans);
  const groupBy = el('a', { href: href({ q: requestsOf(spans), panel: 'breakdown' }) }, 'Group by');
  context.title(service);

  const changes = changesPanel(state, spans);
  const charts = chartsPanel('service', id, async () => {
    const counts = await screen.counts.load();
    const filter = requestsOf(spans, counts.rows[0]);
    set(groupBy, { href: href({ q: filter, panel: 'breakdown' }) });
    return { counts, requests: { curves: 'all', filter } };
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
    const counts = await loadCounts('operation', range, { ...id, steps: rowStepsIn(range) });
    table.show(counts);
    return [counts.lack];
  });

  const pods = podsPanel(id, screen.counts.range, charts.mark);
  const neighbours = neighboursPanel(id, screen.counts.range, (callers) => charts.showCalls(together(callers), callsOf(spans)));
  const statements = statementsPanel(id, () => windowOf(state));
  const errors = errorsPanel('Errors', { ...id, origin: 'service' }, screen.counts.range, { errors: '', ...id });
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
  const counted = [charts, endpoints, errors, neighbours, statements, pods];
  screen.start([head, changes.element, counted.map(({ element }) => element)], { counted, urgent: [changes] });
  return { update: charts.update };
}
