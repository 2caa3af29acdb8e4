/**
 * The traces that a query finds: a plot to drag over, filters that edit the query and so teach it, a list, and what is different in
 * them. A metrics query shows its series instead.
 */

import { between, edges, go, href, read, windowOf } from '../core/url_state.js';
import { fetchJson, hasRoot, pause } from '../core/api_client.js';
import { serviceLabel } from '../components/colour.js';
import { commonest, showDifferences } from './differences.js';
import { scatterPlot } from './scatter_plot.js';
import { button, closeButton, el, replace, set } from '../core/dom.js';
import { count, counted, inSeconds, moment, msOf } from '../core/format.js';
import { queryMetrics, stepOf } from '../core/metrics.js';
import { nearest, nothingIn } from '../components/empty_state.js';
import { attempt, partialNotice, errorView } from '../components/error_view.js';
import { virtualList } from '../components/virtual_list.js';
import { isMetrics, showSeries } from './series.js';
import { CANNOT_TELL, filtersOf, hasFilter, serviceIs, onlyFilter, queryOf, durationLiteral, withFilter, withoutFilter } from '../core/traceql.js';

const PAGE = 200;
const LIVE_MS = 2000;
const HOUR = 3600;
/** Conditions asked one by one when nothing is found. */
const ASKED_MAX = 6;
const FAILED = 'status = error';

/** The trace chosen last: who comes back from it goes on from there. */
let chosen = '';

/**
 * @param {any} trace
 * @returns {{ id: string, startMs: number, seconds: number, service: string, name: string, spans: number, errors: number, services: string[], span?: string }}
 */
function foundOf({
  traceID: id,
  startTimeUnixNano,
  durationMs = 0,
  rootServiceName: service = '',
  rootTraceName: name = '',
  serviceStats = {},
  spanSet,
}) {
  /** @type {[string, { spanCount?: number, errorCount?: number }][]} */
  const stats = Object.entries(serviceStats);
  stats.sort(([, a], [, b]) => (b.spanCount ?? 0) - (a.spanCount ?? 0));
  return {
    id,
    startMs: msOf(startTimeUnixNano),
    // Those under a millisecond have a place on the logarithmic scale, too.
    seconds: Math.max(durationMs, 0.5) / 1000,
    service,
    name,
    spans: stats.reduce((total, [, one]) => total + (one.spanCount ?? 0), 0),
    errors: stats.reduce((total, [, one]) => total + (one.errorCount ?? 0), 0),
    services: stats.map(([name]) => name),
    span: spanSet?.spans?.[0]?.spanID,
  };
}

/** @typedef {ReturnType<typeof foundOf>} Found */

/** Columns by which the list is sorted. @type {Record<string, [head: string, value: (found: Found) => string | number]>} */
const ORDERS = {
  started: ['Started', ({ startMs }) => startMs],
  root: ['Root', ({ service, name }) => `${service} ${name}`],
  took: ['Took', ({ seconds }) => seconds],
  spans: ['Spans', ({ spans }) => spans],
  errors: ['Errors', ({ errors }) => errors],
  services: ['Services', ({ services }) => services.length],
};

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const query = queryOf(state.q ?? '');
  const window = windowOf(state);
  const conditions = onlyFilter(query);
  context.title(query === '{ }' ? 'Search' : query);

  /** With the place underlined where the query is wrong. @type {typeof errorView} */
  const explain = (error, again) => {
    const { column = 0 } = /** @type {import('../core/api_client.js').ApiError} */ (error);
    const at = Math.min(column - 1, query.length);
    return el(
      'div',
      column > 0 && el('pre.wrong', query.slice(0, at), el('u', query[at] ?? ' '), query.slice(at + 1)),
      errorView(error, again),
    );
  };
  if (isMetrics(query)) {
    attempt(root, () => showSeries(root, query), explain);
    return undefined;
  }

  /** @type {Map<string, Found>} */
  const found = new Map();
  /** @type {Found[]} */
  let sorted = [];
  /** @type {string[]} */
  let ticked = [];
  let order = 'started';
  let isDown = true;
  let cursor = '';
  let isLive = false;
  let longest = 1;
  /** @type {import('./scatter_plot.js').Cell[]} */
  let cells = [];

  /** @param {string} condition */
  const filter = (condition) => go({ ...read(), q: withFilter(query, condition) });
  // A query of more than one filter cannot be asked of one trace: the span that it named is selected.
  /** @param {Found} one */
  const addressOf = ({ id, span }) => ({ trace: id, q: query === '{ }' ? null : query, span: conditions ? null : span });

  const plot = scatterPlot(
    (fromMs, toMs, low, high) => {
      let q = (conditions ?? []).filter((part) => part.startsWith('trace:duration')).reduce(withoutFilter, query);
      if (low > 0) q = withFilter(q, `trace:duration >= ${durationLiteral(low)}`);
      if (high < Infinity) q = withFilter(q, `trace:duration <= ${durationLiteral(high)}`);
      go({ ...read(), q, ...between(fromMs, toMs) });
    },
    (id) => go(addressOf(/** @type {Found} */ (found.get(id)))),
  );
  const heads = Object.entries(ORDERS).map(([key, [text]]) => [key, button(text, () => sortBy(key), { class: 'link' })]);
  const list = virtualList({
    label: 'Traces',
    kind: 'found',
    columns: { tick: el('span.unseen', 'Chosen'), ...Object.fromEntries(heads) },
    fill: (index) => fill(sorted[index]),
    select: (index) => (chosen = sorted[index].id),
    open: (index) => go(addressOf(sorted[index])),
    key(key, index) {
      if (key === ' ' && index >= 0) tick(sorted[index].id);
      return key === ' ';
    },
    end: more,
  });
  const said = el('span.soft');
  const problems = el('div');
  const compare = button('Compare', compared, { disabled: true, title: 'Tick two traces' });
  const live = button('Live', toggleLive, { 'aria-pressed': 'false' });
  /** @type {HTMLSelectElement} */
  const services = el(
    'select',
    { 'aria-label': 'Only with a span of this service', onchange: () => filter(serviceIs(services.value)) },
    el('option', 'Service'),
  );
  const differences = el('div');
  /** @type {HTMLElement} */
  const panel = el(
    'aside.details.different',
    { 'aria-label': 'What is different here?', hidden: true },
    closeButton(() => (panel.hidden = true)),
    el('h2', 'What is different here?'),
    differences,
  );
  const different = button('What is different here?', explainDifference, { disabled: true });
  const hasFailed = hasFilter(query, FAILED);
  const tools = el(
    'div.tools',
    button('Errors', () => go({ ...read(), q: (hasFailed ? withoutFilter : withFilter)(query, FAILED) }), { 'aria-pressed': hasFailed }),
    button('Slower than p95', () =>
      attempt(problems, async () => {
        const filters = filtersOf(query);
        if (!filters) {
          replace(problems, el('p.partial', { role: 'status' }, CANNOT_TELL));
          return;
        }
        const { series } = await queryMetrics(`${filters} | quantile_over_time(trace:duration, .95)`, window.params);
        if (series[0]?.value) filter(`trace:duration >= ${durationLiteral(series[0].value)}`);
      }),
    ),
    services,
    button('+ Filter', () => context.edit(query)),
    different,
    compare,
    live,
    said,
  );
  const body = el('div.trace-body', el('div.view', list.element), panel);
  replace(root, plot.element, tools, problems, body);

  /** @param {string} key */
  function sortBy(key) {
    isDown = key !== order || !isDown;
    order = key;
    sort();
  }

  function sort() {
    const [, value] = ORDERS[order];
    const way = isDown ? -1 : 1;
    sorted = [...found.values()].sort((a, b) => (value(a) < value(b) ? -way : value(a) > value(b) ? way : 0));
    for (const head of list.header.children)
      set(head, { 'aria-sort': head.className === order ? (isDown ? 'descending' : 'ascending') : null });
    list.setCount(sorted.length);
    said.textContent = `${counted(sorted.length, 'trace')}${cursor ? ', more on scrolling' : ''}${order === 'started' && isDown ? '' : ', sorted among these'}`;
  }

  /** @param {Found} trace @returns {ReturnType<import('../components/virtual_list.js').RowsOptions['fill']>} */
  const fill = (trace) => [
    {},
    el('input', {
      type: 'checkbox',
      tabindex: -1,
      checked: ticked.includes(trace.id),
      'aria-label': 'Choose for a comparison',
      onchange: () => tick(trace.id),
    }),
    moment(trace.startMs),
    el(
      'a',
      { tabindex: -1, href: href(addressOf(trace)) },
      hasRoot(trace.service) ? serviceLabel(trace.service, trace.name) : 'root span not yet received',
    ),
    [el('span', inSeconds(trace.seconds)), el('span.bar', { style: { width: `${(50 * trace.seconds) / longest}%` } })],
    count(trace.spans),
    trace.errors > 0 ? el('span.error', `! ${count(trace.errors)}`) : '–',
    [trace.services.slice(0, 4).map((name) => serviceLabel(name)), trace.services.length > 4 && ` +${trace.services.length - 4}`],
  ];

  function compared() {
    const [quick, slow] = sorted.filter(({ id }) => ticked.includes(id)).sort((a, b) => a.seconds - b.seconds);
    go({ trace: slow.id, with: quick.id });
  }

  /** @param {string} id The third takes the place of the first. */
  function tick(id) {
    ticked = ticked.includes(id) ? ticked.filter((one) => one !== id) : [...ticked, id].slice(-2);
    compare.disabled = ticked.length < 2;
    list.refresh();
  }

  /** @param {{ traces?: any[], cursor: string }} answer */
  function add({ traces = [], cursor: next }) {
    cursor = next;
    if (!body.isConnected) replace(root, plot.element, tools, problems, body);
    for (const trace of traces) found.set(trace.traceID, foundOf(trace));
    longest = Math.max(...Array.from(found.values(), ({ seconds }) => seconds));
    sort();
    drawPlot();
    const names = new Set(sorted.flatMap((one) => one.services));
    replace(
      services,
      el('option', { value: '' }, 'Service'),
      [...names].sort().map((name) => el('option', { value: name }, name.slice(0, 80))),
    );
    different.disabled = commonest(sorted).length === 0;
  }

  const drawPlot = () => plot.show(sorted, cells, edges(window));

  async function loadCells() {
    const step = stepOf(window.seconds, 40);
    const { series, ends } = await queryMetrics(`${query} | histogram_over_time(trace:duration)`, window.params, step);
    cells = series.flatMap(({ labels, points }) =>
      points.flatMap((count, at) =>
        count
          ? [{ fromMs: ends[at] - step * 1000, toMs: ends[at], low: Number(labels.__bucket) / 2, high: Number(labels.__bucket), count }]
          : [],
      ),
    );
    drawPlot();
  }

  /** @param {Record<string, string | number>} when */
  const search = (when) => fetchJson('/api/search', { q: query, limit: PAGE, spss: 1, ...when });

  function more() {
    const next = cursor;
    cursor = '';
    if (next) attempt(problems, async () => add(await search({ ...window.params, cursor: next })));
  }

  function toggleLive() {
    isLive = !isLive;
    set(live, { 'aria-pressed': isLive });
    if (isLive) attempt(problems, follow);
  }

  async function follow() {
    while (isLive) {
      await pause(LIVE_MS);
      // Rows must not move under the pointer, or from under who reads them by keys.
      if (document.hidden || list.element.matches(':hover, :focus-within')) continue;
      const { traces } = await search({ since: '10s' });
      if (traces?.length > 0) add({ traces, cursor });
    }
  }

  function explainDifference() {
    panel.hidden = false;
    replace(differences, 'Comparing…');
    attempt(differences, async () => {
      // The others may lie outside a window that was drawn around what stands out.
      const more = Math.max(0, Math.ceil((HOUR - window.seconds) / 2));
      const when = window.isLive ? window.params : { start: Number(window.params.start) - more, end: Number(window.params.end) + more };
      context.announce(await showDifferences(differences, query, commonest(sorted), when));
    });
  }

  attempt(
    root,
    async () => {
      const answer = await search(window.params);
      const { length } = answer.traces ?? [];
      context.announce(`${counted(length, 'trace')} found`);
      if (length === 0) {
        replace(root, tools, problems, await nothing());
        return;
      }
      add(answer);
      replace(problems, partialNotice(answer.lack));
      attempt(problems, loadCells);
      if (document.activeElement !== document.body) return;
      // Enter opens the first, or the one after which somebody comes back.
      list.select(
        Math.max(
          0,
          sorted.findIndex(({ id }) => id === chosen),
        ),
      );
      list.element.focus({ preventScroll: true });
    },
    explain,
  );

  /** Why nothing was found: the window, the nearest match, and conditions that find nothing by themselves. */
  async function nothing() {
    const alone = conditions && conditions.length > 1 ? conditions.slice(0, ASKED_MAX) : [];
    const [last, ...others] = await Promise.all([query, ...alone.map((one) => `{ ${one} }`)].map(nearest));
    return el(
      'div.nothing',
      nothingIn(window),
      el('p', last ? ['The last match is from ', last] : 'Nothing matches in the last 7 days either.'),
      alone.map((one, at) => !others[at] && el('p', el('code', one), ' finds nothing by itself.')),
    );
  }

  return {
    close() {
      isLive = false;
      list.close();
    },
  };
}
