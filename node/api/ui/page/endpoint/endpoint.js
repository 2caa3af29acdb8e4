/** An endpoint's page: its numbers and charts, the call tree that explains its latency, its errors, and traces. */

/** @import { CallTree } from './call_tree.js' */
import { serviceTitle } from '../components/colour.js';
import { panel } from '../components/panel.js';
import { countCell } from '../components/tables.js';
import { fetchJson } from '../core/api_client.js';
import { loadCounts, spansOf, stepsIn, together } from '../core/counts.js';
import { button, el, replace } from '../core/dom.js';
import { counted } from '../core/format.js';
import { requestsOf } from '../core/requests.js';
import { Scope } from '../core/scope.js';
import { allowed, rangeNote } from '../core/time_range.js';
import { go, read } from '../core/url_state.js';
import { chartsPanel } from '../overview/charts.js';
import { errorsPanel } from '../overview/error_groups.js';
import { LiveScreen } from '../overview/live_screen.js';
import { callTreeView } from './call_tree.js';

/** The views of a tree: each release is compared with the one before it. @param {CallTree} tree */
function choicesOf({ groups }) {
  const releases = groups.flatMap(({ name }, at) =>
    groups[at - 1]?.is_release ? [{ view: `release-${name}`, title: `${groups[at - 1].name} vs ${name}`, shown: [at - 1, at] }] : [],
  );
  return [{ view: undefined, title: 'All requests', shown: [0] }, { view: 'slow', title: 'Typical vs slow', shown: [1, 2] }, ...releases];
}

/** @param {CallTree} tree */
function breakdownView(tree) {
  if (tree.groups.length === 0) return el('p.soft', 'No trace of this endpoint is in this window.');
  const choices = choicesOf(tree);
  const chosen = choices.find(({ view }) => view === read().view) ?? choices[0];
  const buttons = choices.map((one) => button(one.title, () => go({ ...read(), view: one.view }, { push: false }), { 'aria-pressed': one === chosen }));
  return [el('div.tools', el('h2', 'Latency breakdown'), el('span.choice', buttons)), callTreeView(tree, chosen.shown)];
}

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const { endpoint = '' } = state;
  const scope = Scope.ofService(state).narrowed({ operation: endpoint });
  const { id, spans } = scope;
  const screen = new LiveScreen(root, scope, context);
  context.title(`${id.service} ${endpoint}`);

  const links = el('span.links');
  const head = el('div.trace-head', el('h1', el('a', { href: scope.link(id) }, serviceTitle(id)), ` ${endpoint}`), links);
  const charts = chartsPanel('operation', scope, async () => {
    // Rates are of the same range as on the service's page.
    if (screen.counts.mayFit) await screen.counts.load();
    const asked = await screen.counts.scope();
    const counts = await loadCounts('operation', asked, { steps: stepsIn(asked.window) });
    const q = counts.all ? spansOf(counts.all) : requestsOf(spans);
    const { count } = together(counts.rows);
    replace(
      links,
      countCell(counts.scope, q, count, counted(count, 'request')),
      el('a', { href: scope.searchLink(q, { sort: 'took' }) }, 'Slowest requests'),
      el('a', { href: scope.searchLink(q, { panel: 'breakdown' }) }, 'Group by'),
    );
    return { counts };
  });

  const breakdown = el('div.latency', el('p.soft', 'Merging requests…'));
  /** @type {CallTree | undefined} */
  let tree;
  const drawTree = () => tree && replace(breakdown, breakdownView(tree));
  const latency = panel('', breakdown, async () => {
    const whole = scope.window;
    // The tree has the outlines of other teams' spans, so its requests are known under a view too.
    tree = await fetchJson('/api/calltree', { q: requestsOf(spans), ...allowed(whole).params });
    drawTree();
    return [tree?.lack ?? '', rangeNote('Latency breakdown', whole)];
  });
  const errors = errorsPanel('Errors', screen.counts.scope);

  screen.start([head, charts.element, latency.element, errors.element], { counted: [charts, errors], costly: [latency] });
  return {
    update() {
      drawTree();
      charts.update();
    },
  };
}
