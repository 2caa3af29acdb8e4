/**
 * Home: what changed, error groups, rate, errors and percentiles over time, a table by service, and the newest and slowest traces.
 *
 * The charts and the table cover any window. The other parts cover its newest `metrics_range_max`.
 */

/** @import { Rates } from '../core/requests.js' */
import { serviceLabel } from '../components/colour.js';
import { panel } from '../components/panel.js';
import { refresh } from '../components/tables.js';
import { el } from '../core/dom.js';
import { SERVICE, total } from '../core/metrics.js';
import { INCOMING, loadQuantiles, loadTraffic, ofKinds, OUTGOING, ROOT, splitBy, withKinds } from '../core/requests.js';
import { allowed } from '../core/time_range.js';
import { href, windowOf } from '../core/url_state.js';
import { requestCharts } from './charts.js';
import { liveScreen } from './live_screen.js';
import { requestsTable } from './requests_table.js';
import { listItems, searchTraces } from './trace_lists.js';

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const screen = liveScreen(root, state, context, '{ }');
  const [window, requests] = [windowOf(state), withKinds('{ }', INCOMING)];
  // A request counts once, however many services it passes. The summaries of version 0.1 know no roots.
  const ofRoots = allowed(window) === window ? [`{ ${ROOT} }`] : [];
  const table = requestsTable('Service', SERVICE, [0.95], ({ name }) => el('a', { href: href({ service: name }) }, serviceLabel(name)));

  /** A service that answers nobody, such as a job, has its roots as requests. @param {Rates} spans @param {Rates} [roots] */
  function drawTable(spans, roots) {
    const begun = roots && splitBy(roots, SERVICE);
    table.showRates(
      Array.from(splitBy(spans, SERVICE), ([name, own]) => {
        const served = ofKinds(own, INCOMING);
        return { name, served: (served.all.length === 0 && begun?.get(name)) || served, sent: ofKinds(own, OUTGOING) };
      }),
    );
  }

  const charts = requestCharts([...ofRoots, requests], screen.range, async (show) =>
    loadTraffic(['{ }', ...ofRoots], SERVICE, await screen.range(), ([spans, roots]) => {
      const [served, hasRoots] = [ofKinds(spans, INCOMING), roots?.all.length > 0];
      // While no root fails, the errors of the services below are shown.
      const judged = hasRoots && (total(roots.failed) > 0 || served.all.length === 0) ? roots : served;
      show(hasRoots ? roots : served, judged, ofKinds(spans, OUTGOING), hasRoots ? 'Requests' : 'Requests to all services');
      drawTable(spans, roots);
    }),
  );
  const services = panel('', table.content, async () => {
    const { series, lack } = await loadQuantiles(requests, [SERVICE], [0.95], await screen.range());
    table.showQuantiles(series);
    return [lack];
  });
  const list = el('ol.traces.slowest');
  const slowest = panel('', [el('h2', 'Slowest requests'), list], async () => {
    const { entries, lack } = await searchTraces('{ }', screen.recent(), true);
    refresh(list, listItems(entries));
    return [lack];
  });

  screen.start(
    [screen.changes, charts.element, screen.errors, services.element, screen.unfinished, el('div.two', screen.newest, slowest.element)],
    [...charts.panels, services, slowest],
  );
}
