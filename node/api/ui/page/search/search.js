/**
 * The spans or traces that a query finds: a plot to drag over, filters that edit the query text, a list, and panels that explain
 * them. A metrics query shows its series instead.
 */

/** @import { Found } from './results.js' */
import { between, edges, go, href, read, windowOf } from '../core/url_state.js';
import { currentVisit } from '../core/visit.js';
import { textOf } from '../trace/spans.js';
import { fetchJson, hasRoot, pause, rethrowAbort } from '../core/api_client.js';
import { serviceLabel } from '../components/colour.js';
import { withProgress } from '../components/panel.js';
import { inEnvironment } from '../core/environment.js';
import { FAILURE, FAILURE_REASON } from '../core/requests.js';
import { chooseColumns } from './column_chooser.js';
import { cellOf, picksSpans, resultKey, splitColumns, withColumns } from './columns.js';
import { countFailures, download, foundOf, nameByTopmost, spanFields, spansOf } from './results.js';
import { thinningNote } from '../core/thinning.js';
import { allowed, fitted, rangeNote, searchWindow } from '../core/time_range.js';
import { showBreakdown } from './breakdown.js';
import { showDifferences } from './differences.js';
import { chips, facets, matchesText } from './facets.js';
import { chipsOf, inSameSpan, inSameTrace, namesSpans } from './filters.js';
import { searchSlowestSpans } from './slowest_spans.js';
import { matchedValues, runningSpan } from './matched.js';
import { RUNNING } from '../core/running.js';
import { scatterPlot } from './scatter_plot.js';
import { button, closeButton, el, replace, set } from '../core/dom.js';
import { count, counted, inSeconds, moment } from '../core/format.js';
import { queryMetrics, stepOf } from '../core/metrics.js';
import { nearest, nothingIn } from '../components/empty_state.js';
import { changesLine, loadFindings } from '../components/changes.js';
import { attempt, partialNotice, errorView } from '../components/error_view.js';
import { virtualList } from '../components/virtual_list.js';
import { maxOf, minOf } from '../core/lists.js';
import { isMetrics, showSeries } from './series.js';
import {
  asSubstring,
  atLeast,
  durationLiteral,
  durationsOf,
  FAILED,
  marksSpans,
  onlyFilter,
  queryOf,
  seeksWords,
  serviceIs,
  slowestFirst,
  soughtText,
  withFilter,
  withoutFilters,
  withoutHints,
} from '../core/traceql.js';

const PAGE = 200;
/** Spans of each trace from which the column "Matched" is filled. */
const MATCHED_MAX = 5;
/** Matching spans of each trace that are listed at first, and on request: the node's default limit. */
const [SPANS_LISTED, SPANS_MAX] = [20, 100];
/** A file gets further pages until it has this many rows. */
const FILE_ROWS = 10_000;
const LIVE_MS = 2000;
/** Live polls overlap by this much, since spans arrive late. */
const LIVE_OVERLAP_SECONDS = 10;
/** Dots when the list has only a part of the matches: this many of the slowest traces, and as many exemplars from the whole window. */
const EXTRA_DOTS = 100;
/** Most conditions that are searched separately to explain an empty result. */
const ASKED_MAX = 6;

/** Side panels by their name in the URL. @type {Record<string, [title: string, show: typeof showBreakdown]>} */
const PANELS = { differences: ['Correlations', showDifferences], breakdown: ['Group by', showBreakdown] };

/** The last selected row, which is selected again after navigating back. */
let chosen = '';

/** @param {Found} row */
const rowId = ({ id, span, trace }) => (trace ? id + span : id);

/** Why a span has failed, or nothing. @param {Found} row */
const failureOf = ({ matched }) => textOf(matched[0].attributes, FAILURE_REASON);

/** A trace without a root has its busiest service until its topmost span is known. @param {Found} row */
const labelOf = ({ service, name, services, trace }) =>
  trace || hasRoot(service) ? serviceLabel(service, name) : serviceLabel(services[0]);

/** Columns by which the list is sorted. @type {Record<string, [head: string, value: (found: Found) => string | number]>} */
const ORDERS = {
  started: ['Started', ({ startMs }) => startMs],
  root: ['Trace', ({ service, name }) => `${service} ${name}`],
  took: ['Duration', ({ seconds }) => seconds],
  spans: ['Spans', ({ spans }) => spans],
  errors: ['Errors', ({ errors }) => errors],
  services: ['Services', ({ services }) => services.length],
};

/** The same for a list of spans. @param {string[]} columns @returns {typeof ORDERS} */
const spanOrders = (columns) => ({
  started: ORDERS.started,
  root: ['Span', ORDERS.root[1]],
  took: ORDERS.took,
  errors: ['Failed', ORDERS.errors[1]],
  ...Object.fromEntries(columns.map((field, at) => [`column${at}`, [resultKey(field), (/** @type {Found} */ row) => cellOf(row, field)]])),
  origin: ['Trace', ({ trace }) => `${trace?.service} ${trace?.name}`],
});

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const typed = queryOf(state.q ?? '');
  const { query, columns } = isMetrics(typed) ? { query: typed, columns: [] } : splitColumns(withoutHints(typed));
  const conditions = onlyFilter(query);
  const running = conditions?.filter((part) => /^span:running\s*=\s*true$/.test(part)) ?? [];
  const isRunning = running.length > 0;
  const sought = soughtText(query);
  /** Whether the last column shows the matched spans instead of the services. */
  const showsMatches = isRunning || sought !== undefined;
  const listsSpans = state.list ? state.list === 'spans' : columns.length > 0 || (!showsMatches && picksSpans(query));
  const orders = listsSpans ? spanOrders(columns) : ORDERS;
  const defaultSort = isRunning || /slowest\s*=\s*true/.test(typed.slice(withoutHints(typed).length)) ? 'took' : 'started';
  const wanted = windowOf(state, searchWindow(state.q));
  const window = allowed(wanted, 'search');
  context.title(query === '{ }' ? 'Search' : query);

  /** Underlines the position of a query error. @type {typeof errorView} */
  const explain = (error, again) => {
    const { column = 0 } = /** @type {import('../core/api_client.js').ApiError} */ (error);
    const sent = inEnvironment(withColumns(query, columns), state.env);
    const at = Math.min(column - 1, sent.length);
    return el(
      'div',
      column > 0 && el('pre.wrong', sent.slice(0, at), el('u', sent[at] ?? ' '), sent.slice(at + 1)),
      errorView(error, again),
    );
  };
  if (isMetrics(query)) {
    attempt(root, () => withProgress(root, () => showSeries(root, query)), explain);
    return undefined;
  }

  /** @type {Map<string, Found>} */
  const found = new Map();
  /** @type {Found[]} */
  let sorted = [];
  /** @type {string[]} */
  let ticked = [];
  let order = '';
  let isDown = true;
  /** Whether the node sorts by duration. It sorts by start otherwise, and the page sorts the loaded rows. */
  let isSlowest = false;
  let cursor = '';
  let isLive = false;
  let longest = 1;
  /** @type {import('./scatter_plot.js').Cell[]} */
  let cells = [];
  /** @type {import('./scatter_plot.js').Dot[]} */
  let extraDots = [];
  /** The range of the plot and of the panels. */
  let range = allowed(window);
  /** Counts reloads and changes of *Live*, so that outdated answers and loops are dropped. */
  let [loads, liveRuns] = [0, 0];
  let openPanel = '';
  let spss = listsSpans ? SPANS_LISTED : showsMatches ? MATCHED_MAX : 1;
  /** The page that is being loaded. @type {Promise<void> | undefined} */
  let paging;
  /** @type {string[]} */
  let lacks = [];

  /** Another query with the same columns. @param {string} q @param {import('../core/url_state.js').Changes} [changes] */
  const ask = (q, changes) => go({ ...read(), q: withColumns(q, columns), ...changes });
  /** @param {string} condition */
  const filterTraces = (condition) => ask(inSameTrace(query, condition), { list: 'traces' });
  // A query with several filters cannot mark spans within one trace, so its matched span is selected instead.
  /** @param {{ id: string, span?: string }} one */
  const addressOf = ({ id, span }) => ({
    trace: id,
    q: query === '{ }' ? null : query,
    span: marksSpans(query) && !showsMatches && !listsSpans ? null : span,
  });

  const plot = scatterPlot(
    (fromMs, toMs, low, high) => {
      let q = withoutFilters(query, (conditions ?? []).filter((part) => part.startsWith('trace:duration')));
      if (low > 0) q = withFilter(q, `trace:duration >= ${durationLiteral(low)}`);
      if (high < Infinity) q = withFilter(q, `trace:duration <= ${durationLiteral(high)}`);
      ask(q, between(fromMs, toMs));
    },
    (dot) => go(addressOf(dot)),
  );
  const heads = Object.entries(orders).map(([key, [text]]) => [
    key,
    showsMatches && key === 'services' ? 'Matched' : button(text, () => sortBy(key), { class: 'link' }),
  ]);
  const list = virtualList({
    label: listsSpans ? 'Spans' : 'Traces',
    kind: 'found',
    columns: { tick: el('span.unseen', 'Chosen'), ...Object.fromEntries(heads) },
    fill: (index) => fill(sorted[index]),
    select: (index) => (chosen = rowId(sorted[index])),
    open: (index) => go(addressOf(sorted[index])),
    key(key, index) {
      if (key === ' ' && index >= 0) tick(sorted[index].id);
      return key === ' ';
    },
    end: () => cursor && !problems.querySelector('.problem') && attempt(problems, more),
  });
  const said = el('span.soft');
  const problems = el('div');
  const compare = button('Compare', compared, { disabled: true, title: 'Tick two traces' });
  const live = button('Live', toggleLive, { 'aria-pressed': 'false' });
  /** @type {HTMLSelectElement} */
  const services = el(
    'select',
    { 'aria-label': 'Only with a span of this service', onchange: () => filterTraces(serviceIs(services.value)) },
    el('option', 'Service'),
  );
  const panel = el('aside.details.panel', { hidden: true });
  const panelButtons = Object.entries(PANELS).map(([name, [title]]) =>
    button(title, () => change({ panel: name === openPanel ? null : name }), { name, 'aria-pressed': false }),
  );
  const slowest = button('Slowest first', () => change({ sort: isSlowest ? 'started' : 'took' }));
  const note = el(
    'p.soft.range',
    thinningNote(window) + rangeNote('Traces', wanted, 'search') + rangeNote('Plot, p95 and panels', wanted) || null,
  );
  if (seeksWords(query)) {
    const scan = href({ ...state, q: asSubstring(typed), ...(!state.start && wanted.params) });
    note.prepend('Whole words only. ', el('a', { href: scan }, 'Scan for the text inside words too'), '. ');
  }
  const failure = chipsOf(query).flat().find(({ condition }) => [FAILURE, FAILED].includes(condition));
  function toggleErrors() {
    if (failure) ask(failure.without);
    else if (namesSpans(query)) ask(inSameSpan(query, FAILURE));
    else filterTraces(FAILURE);
  }
  const chosenFilters = chips(query, ask);
  const matches = el('span.matches');
  const sidebar = el('aside.facets', { 'aria-label': 'Facets' });
  const tools = el(
    'div.tools',
    button('Errors', toggleErrors, { 'aria-pressed': !!failure }),
    button('Running', () => ask(isRunning ? withoutFilters(query, running) : withFilter(query, RUNNING), { sort: null }), { 'aria-pressed': isRunning }),
    button('Slower than p95', () =>
      attempt(problems, async () => {
        const { spans, field } = durationsOf(query);
        const { series } = await queryMetrics(`${spans} | quantile_over_time(${field}, 0.95)`, allowed(window).params);
        const slow = atLeast(field, series[0]?.value ?? 0);
        if (series[0]?.value) ask(inSameSpan(query, slow));
        else replace(problems, el('p.partial', { role: 'status' }, 'There is no percentile: no match in this window has a root span.'));
      }),
    ),
    slowest,
    services,
    button('+ Filter', () => context.edit(query)),
    panelButtons,
    compare,
    live,
  );
  const listTools = el(
    'div.tools',
    el(
      'div.choice',
      ['Spans', 'Traces'].map((name, at) =>
        button(name, () => go({ ...read(), list: name.toLowerCase() }), { 'aria-pressed': listsSpans === !at }),
      ),
    ),
    button('Columns', () =>
      chooseColumns(columns, { q: query, ...range.params }, (fields) => go({ ...read(), q: withColumns(query, fields), list: 'spans' })),
    ),
    button('CSV', () => attempt(problems, () => withProgress(root, save)), { title: `Save up to ${count(FILE_ROWS)} rows` }),
    matches,
    said,
  );
  // Times of other days begin with their date.
  const style = { '--started': isRunning || moment(edges(window)[0]).includes(' ') ? '172px' : '96px', '--columns': columns.length + 1 };
  const body = el(
    `div.trace-body.${listsSpans ? 'of-spans' : showsMatches ? 'with-matches' : ''}`,
    { style },
    el('div.view', list.element),
    sidebar,
    panel,
  );
  replace(root, note, chosenFilters, plot.element, !!state.start && changesLine(loadFindings(wanted)), tools, listTools, problems, body);

  /** @param {import('../core/url_state.js').Changes} changes */
  const change = (changes) => go({ ...read(), ...changes }, { push: false });
  /** @param {string} key */
  const sortBy = (key) => change({ sort: key === order && isDown ? `${key}.asc` : key });

  const reload = () => attempt(root, () => withProgress(root, load), explain);

  /** Applies the sort order and the panel that the URL names. */
  function update() {
    const { sort: by = defaultSort, panel: name = '' } = read();
    const [key, direction] = by.split('.');
    const needsLoad = !order || isSlowest !== (by === 'took');
    [order, isDown, isSlowest] = [Object.hasOwn(orders, key) ? key : 'started', !direction, by === 'took'];
    set(slowest, { 'aria-pressed': isSlowest });
    // The screen stays open across visits that differ only in these.
    currentVisit().isLive = isLive;
    if (needsLoad) reload();
    else {
      sort();
      showPanel(name);
    }
  }

  /** @param {string} name */
  function showPanel(name) {
    if (name === openPanel) return;
    openPanel = name;
    for (const each of panelButtons) set(each, { 'aria-pressed': each.name === name });
    panel.hidden = !Object.hasOwn(PANELS, name);
    if (panel.hidden) return;
    const [title, show] = PANELS[name];
    const place = el(`div.part.${name}`, 'Counting…');
    const close = closeButton(() => {
      change({ panel: null, by: null });
      list.element.focus();
    });
    replace(set(panel, { 'aria-label': title }), close, el('h2', title), place);
    attempt(place, async () => {
      await withProgress(place, async () => show(place, query, (await fitted(state)) ?? allowed(window)));
      context.announce(place.querySelector('li, p')?.textContent ?? title);
    });
  }

  function sort() {
    const [, value] = orders[order];
    const way = isDown ? -1 : 1;
    const traces = [...found.values()];
    const keyed = (listsSpans ? traces.flatMap(spansOf) : traces).map((row) => ({ row, key: value(row) }));
    sorted = keyed.sort((a, b) => (a.key < b.key ? -way : a.key > b.key ? way : 0)).map(({ row }) => row);
    longest = sorted.reduce((most, { seconds }) => Math.max(most, seconds), 1e-9);
    for (const head of list.header.children)
      set(head, { 'aria-sort': head.className === order ? (isDown ? 'descending' : 'ascending') : null });
    if (listsSpans) set(body, { style: { '--failure-chars': maxOf([0, ...sorted.map((row) => failureOf(row).length)]) } });
    list.setCount(sorted.length);
    const unlisted = listsSpans ? traces.reduce((sum, { matches }) => sum + matches, 0) - sorted.length : 0;
    const listMore = () => {
      spss = SPANS_MAX;
      reload();
    };
    replace(
      said,
      'Showing ',
      listsSpans && `${counted(sorted.length, 'span')} in `,
      `${counted(found.size, 'trace')}${cursor ? ', more on scrolling' : ''}`,
      !!cursor && !(isSlowest && !listsSpans) && !(order === 'started' && isDown) && ', sorted among these',
      unlisted > 0 && [
        `; ${count(unlisted)} more match beyond ${spss} in a trace `,
        spss < SPANS_MAX && button('List more', listMore, { class: 'link' }),
      ],
    );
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
    el('a', { tabindex: -1, href: href(addressOf(trace)) }, labelOf(trace)),
    [el('span', inSeconds(trace.seconds)), el('span.bar', { style: { width: `${(50 * trace.seconds) / longest}%` } })],
    ...(listsSpans
      ? spanCells(trace)
      : [count(trace.spans), trace.errors > 0 ? el('span.error', `! ${count(trace.errors)}`) : '–', lastCell(trace)]),
  ];

  /** @param {Found} row */
  const spanCells = (row) => [
    row.errors > 0 ? el('span.error', `! ${failureOf(row)}`) : '–',
    ...columns.map((field) => el('span', { title: cellOf(row, field) }, cellOf(row, field))),
    labelOf(row.trace ?? row),
  ];

  /** @param {Found} trace */
  function lastCell({ matched, services }) {
    if (sought !== undefined) return matchedValues(matched, sought);
    if (isRunning) return matched[0] && runningSpan(matched[0]);
    return [services.slice(0, 4).map((name) => serviceLabel(name)), services.length > 4 && ` +${services.length - 4}`];
  }

  function compared() {
    const [quick, slow] = [...found.values()].filter(({ id }) => ticked.includes(id)).sort((a, b) => a.seconds - b.seconds);
    go({ trace: slow.id, with: quick.id });
  }

  /** @param {string} id A third ticked trace replaces the first. */
  function tick(id) {
    ticked = ticked.includes(id) ? ticked.filter((one) => one !== id) : [...ticked, id].slice(-2);
    compare.disabled = ticked.length < 2;
    list.refresh();
  }

  /** @param {{ traces?: any[], cursor: string, lack?: string }} answer Resolves when its traces have names */
  async function add({ traces = [], cursor: next, lack }) {
    if (lack) replace(problems, partialNotice(...(lacks = [...lacks, lack])));
    cursor = next;
    if (!body.isConnected) replace(root, note, chosenFilters, plot.element, tools, listTools, problems, body);
    const added = traces.map(foundOf);
    for (const trace of added) found.set(trace.id, trace);
    sort();
    drawPlot();
    const names = new Set(sorted.flatMap((one) => one.services));
    replace(
      services,
      el('option', { value: '' }, 'Service'),
      [...names].sort().map((name) => el('option', { value: name }, name.slice(0, 80))),
    );
    await Promise.all([nameByTopmost(added), !listsSpans && countFailures(added)]).catch(rethrowAbort);
    sort();
    drawPlot();
  }

  function drawPlot() {
    const [first, to] = edges(range);
    // Running spans are also found before the window.
    const from = isRunning ? minOf([first, ...sorted.map(({ startMs }) => startMs)]) : first;
    // A page of the newest traces would look like a burst at the right edge.
    const listed = extraDots.length > 0 && !isSlowest && !isLive ? [] : found.values();
    const dots = [...new Map([...extraDots, ...listed].map((dot) => [dot.id, dot])).values()];
    plot.show(allowed(window) === window ? dots : dots.filter(({ startMs }) => startMs >= from), cells, [from, isLive ? Date.now() : to]);
  }

  async function loadPlot() {
    const extra = cursor ? EXTRA_DOTS : 0;
    const step = stepOf(range.seconds, 100);
    const [{ series, ends, exemplars }, { traces = [] }] = await Promise.all([
      queryMetrics(`${query} | histogram_over_time(trace:duration)`, range.params, step, extra),
      extra && !isSlowest ? search({ ...range.params, q: slowestFirst(query), limit: extra, spss: 1 }) : { traces: [] },
    ]);
    const sampled = exemplars.map(({ labels, value = 0, timestampMs }) => ({
      id: labels['trace:id'],
      startMs: +timestampMs,
      seconds: value,
    }));
    extraDots = [...sampled, ...traces.map(foundOf)];
    cells = series.flatMap(({ labels, points }) =>
      points.flatMap((count, at) =>
        count
          ? [{ fromMs: ends[at] - step * 1000, toMs: ends[at], low: Number(labels.__bucket) / 2, high: Number(labels.__bucket), count }]
          : [],
      ),
    );
    drawPlot();
  }

  /** @param {Record<string, string | number>} when @param {string} [narrowed] */
  function search(when, narrowed = query) {
    const q = withColumns(narrowed, listsSpans ? spanFields(columns) : []);
    return fetchJson('/api/search', { q: isSlowest ? slowestFirst(q) : q, limit: PAGE, spss, ...when }).catch(async (error) => {
      // A syntax error is told of the query as it was typed, without the added fields.
      if (error.column) await fetchJson('/api/search', { q: withColumns(query, columns), limit: 1, ...when });
      throw error;
    });
  }

  function more() {
    const mine = loads;
    paging ??= search({ ...window.params, cursor })
      .finally(() => (paging = undefined))
      .then(async (answer) => {
        if (mine !== loads) return;
        await add(answer);
        // After Back, the chosen row may be on a later page.
        if (list.selected === 0) list.select(Math.max(0, chosenIndex()), { scroll: false });
      });
    return paging;
  }

  const chosenIndex = () => sorted.findIndex((row) => rowId(row) === chosen);

  /** @param {import('../components/panel.js').OnProgress} onProgress */
  async function save(onProgress) {
    while (cursor && sorted.length < FILE_ROWS) {
      onProgress(sorted.length, FILE_ROWS);
      await more();
    }
    await nameByTopmost([...found.values()]);
    sort();
    download(sorted, listsSpans ? columns : undefined);
    if (cursor) replace(problems, partialNotice(...lacks, `the file has the first ${count(sorted.length)} rows`));
  }

  function toggleLive() {
    isLive = !isLive;
    currentVisit().isLive = isLive;
    set(live, { 'aria-pressed': isLive });
    const mine = (liveRuns += 1);
    let polledMs = Date.now();
    attempt(problems, async () => {
      for (; isLive && mine === liveRuns; await pause(LIVE_MS)) {
        // Rows must not move under the pointer or the keyboard focus. After a failure the poll is sent anyway, to clear the error.
        if (!problems.querySelector('.problem') && (document.hidden || list.element.matches(':hover, :focus-within'))) continue;
        const now = Date.now();
        const seconds = Math.min(window.seconds, Math.ceil((now - polledMs) / 1000) + LIVE_OVERLAP_SECONDS);
        const { traces } = await search({ since: `${seconds}s` });
        polledMs = now;
        problems.querySelector('.problem')?.remove();
        if (traces?.length > 0) await add({ traces, cursor });
      }
    });
  }

  async function load() {
    const mine = (loads += 1);
    cursor = '';
    const searching =
      isSlowest && listsSpans && !isRunning
        ? searchSlowestSpans(query, allowed(window), PAGE, (q) => search({ ...allowed(window).params, spss: SPANS_MAX }, q))
        : search(window.params);
    const [answer, fit] = await Promise.all([searching, fitted(state)]);
    if (mine !== loads) return;
    [range, lacks] = [fit ?? range, []];
    const { length } = answer.traces ?? [];
    context.announce(`${counted(length, 'trace')} found`);
    replace(problems, partialNotice(answer.lack));
    if (length === 0) {
      replace(root, note, chosenFilters, tools, problems, await nothing());
      return;
    }
    found.clear();
    list.element.scrollTop = 0;
    attempt(problems, () => add(answer));
    showPanel(read().panel ?? '');
    attempt(problems, async () => {
      await withProgress(root, loadPlot);
      // Metrics leave running spans out.
      if (isRunning) return;
      replace(matches, await matchesText(query, allowed(window)));
      replace(sidebar, facets(query, allowed(window), ask));
    });
    // The focus would pause *Live*.
    if (isLive || document.activeElement !== document.body) return;
    // Enter opens the first trace, or the one that the user has just come back from.
    list.select(Math.max(0, chosenIndex()));
    list.element.focus({ preventScroll: true });
  }

  /** Why nothing was found: the window, the nearest match, and conditions that find nothing by themselves. */
  async function nothing() {
    const alone = conditions && conditions.length > 1 ? conditions.slice(0, ASKED_MAX) : [];
    const [last, ...others] = await Promise.all([query, ...alone.map((one) => `{ ${one} }`)].map(nearest));
    const apart = (conditions ?? []).map((one) => `{ ${one} }`).join(' && ');
    const matchesApart = alone.length > 0 && others.every(Boolean) && (await nearest(apart));
    return el(
      'div.nothing',
      nothingIn(window),
      el('p', last ? ['The last match is from ', last] : (!window.isLive || window.seconds < 604_800) && 'Nothing matches in the last 7 days either.'),
      matchesApart && el('p', 'No single span meets all conditions. ', el('a', { href: href({ q: apart, list: 'traces' }) }, 'Match them anywhere in a trace')),
      alone.map((one, at) => !others[at] && el('p', el('code', one), ' finds nothing by itself.')),
    );
  }

  if (currentVisit().isLive) toggleLive();
  update();
  return {
    update,
    close() {
      isLive = false;
      list.close();
    },
  };
}
