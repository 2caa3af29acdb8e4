/**
 * The spans or traces that a query finds: a plot to drag over, filters that edit the query text, a list, and panels that explain
 * them. A metrics query shows its series instead.
 */

/** @import { Found } from './results.js' */
import { changesLine, loadFindings } from '../components/changes.js';
import { serviceLabel } from '../components/colour.js';
import { attempt, errorView, partialNotice } from '../components/error_view.js';
import { showScanned, withProgress } from '../components/panel.js';
import { zoomTo } from '../components/plot.js';
import { keepFresh } from '../components/refresh.js';
import { virtualList } from '../components/virtual_list.js';
import { hasRoot, rethrowAbort } from '../core/api_client.js';
import { button, closeButton, el, replace, set } from '../core/dom.js';
import { inEnvironment } from '../core/environment.js';
import { count, counted, inSeconds, moment } from '../core/format.js';
import { maxOf } from '../core/lists.js';
import { FAILURE, FAILURE_REASON, measure } from '../core/requests.js';
import { RUNNING } from '../core/running.js';
import { Scope } from '../core/scope.js';
import { thinningNote } from '../core/thinning.js';
import { allowed, fitted, rangeNote } from '../core/time_range.js';
import {
  asSubstring,
  atLeast,
  durationsOf,
  FAILED,
  marksSpans,
  queryOf,
  seeksWords,
  serviceIs,
  soughtText,
  typedOf,
  withoutHints,
} from '../core/traceql.js';
import { edges, go, href, read } from '../core/url_state.js';
import { currentVisit } from '../core/visit.js';
import { textOf } from '../trace/spans.js';
import { showBreakdown } from './breakdown.js';
import { chartOfList } from './builder.js';
import { chooseColumns } from './column_chooser.js';
import { cellOf, picksSpans, resultKey, splitColumns, withColumns } from './columns.js';
import { showDifferences } from './differences.js';
import { chips, facets, matchesText } from './facets.js';
import { chipsOf, hasOnlyOutcomes, inSameSpan, inSameTrace, modelOf, namesSpans, ownFilter, withoutConditions, withRange } from './filters.js';
import { unitHint } from './hints.js';
import { Listing, SPANS_MAX } from './listing.js';
import { matchPlot } from './match_plot.js';
import { matchedValues, runningSpan } from './matched.js';
import { isMetrics } from './metrics_query.js';
import { noMatch } from './no_match.js';
import { countFailures, download, markRunning, nameByTopmost } from './results.js';
import { showSeries } from './series.js';

/** Spans of each trace from which the column "Matched" is filled. */
const MATCHED_MAX = 5;
/** Matching spans of each trace that are listed until more are asked for. */
const SPANS_LISTED = 20;
const FILE_ROWS = 10_000;
const LIVE_MS = 2000;
/** Live polls overlap by this much, since spans arrive late. */
const LIVE_OVERLAP_SECONDS = 10;

/** Side panels by their name in the URL. @type {Record<string, [title: string, show: typeof showBreakdown]>} */
const PANELS = { differences: ['Correlations', showDifferences], breakdown: ['Group by', showBreakdown] };

/** The last selected row, which is selected again after navigating back. */
let chosen = '';

/** @param {Found} row */
const rowId = ({ id, span, trace }) => (trace ? id + span : id);

/** Whether a span, or any span of a trace, has no end yet. @param {Found} row */
const runs = ({ running = [], span = '', trace }) => (trace ? running.includes(span) : running.length > 0);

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
  const running = modelOf(query)?.own.filter((part) => /^span:running\s*=\s*true$/.test(part)) ?? [];
  const isRunning = running.length > 0;
  const sought = soughtText(ownFilter(query));
  /** Whether the last column shows the matched spans instead of the services. */
  const showsMatches = isRunning || sought !== undefined;
  const listsSpans = state.list ? state.list === 'spans' : columns.length > 0 || (!showsMatches && picksSpans(query));
  const orders = listsSpans ? spanOrders(columns) : ORDERS;
  const defaultSort = isRunning || /slowest\s*=\s*true/.test(typed.slice(withoutHints(typed).length)) ? 'took' : 'started';
  const whole = new Scope(state);
  const window = allowed(whole.window, 'search');
  const scope = window.seconds < whole.window.seconds ? whole.during(window) : whole;
  context.title(query === '{ }' ? 'Search' : typedOf(query));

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
    showSeries(root, query, whole, explain);
    return undefined;
  }

  /** @type {Listing} */
  let listing;
  /** @type {Found[]} */
  let sorted = [];
  let ticked = currentVisit().ticked ?? [];
  let order = '';
  let isDown = true;
  /** Whether the node sorts by duration. It sorts by start otherwise, and the page sorts the loaded rows. */
  let isSlowest = false;
  let isLive = false;
  let longest = 1;
  /** The range of the plot and of the panels. */
  let range = window;
  /** Counts the changes of *Live*, so that an outdated loop ends. */
  let liveRuns = 0;
  let openPanel = '';
  const spss = listsSpans ? (state.spss ? SPANS_MAX : SPANS_LISTED) : showsMatches ? MATCHED_MAX : 1;
  /** @type {ReturnType<typeof facets> | undefined} */
  let shownFacets;

  /** Another query with the same columns. @param {string} q @param {import('../core/url_state.js').Changes} [changes] */
  const ask = (q, changes) => go({ ...read(), q: withColumns(q, columns), ...changes });
  /** @param {string} condition */
  const filterTraces = (condition) => ask(inSameTrace(query, condition), { list: 'traces' });
  /** Failed or slow spans are narrowed to those of the service. After any other condition, the service may be anywhere in the trace. @param {string} service */
  const filterService = (service) => (query !== '{ }' && hasOnlyOutcomes(query) ? ask(inSameSpan(query, serviceIs(service))) : filterTraces(serviceIs(service)));
  // A query with several filters cannot mark spans within one trace, so its matched span is selected instead.
  /** @param {{ id: string, span?: string }} one */
  const addressOf = ({ id, span }) => ({
    trace: id,
    q: query === '{ }' ? null : query,
    span: marksSpans(query) && !showsMatches && !listsSpans ? null : span,
  });

  const plot = matchPlot(query, {
    drag(fromMs, toMs, low, high) {
      const narrowed = withRange(query, 'trace:duration', low, high);
      zoomTo(fromMs, toMs, narrowed === query ? {} : { q: withColumns(narrowed, columns) });
    },
    clickDot: (dot) => go(addressOf(dot)),
  });
  const heads = Object.entries(orders).map(([key, [text]]) => [
    key,
    showsMatches && key === 'services' ? 'Matched' : button(text, () => sortBy(key), { class: 'link', title: text }),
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
    end: () => listing.hasMore && !problems.querySelector('.problem') && attempt(problems, more),
  });
  const said = el('span.soft');
  const problems = el('div');
  const notices = el('div.notices');
  const compare = button('Compare', compared, { disabled: ticked.length < 2, title: 'Tick two traces' });
  const live = button('Live', () => (isLive || window.isLive ? toggleLive() : followPresent()), { 'aria-pressed': 'false' });
  /** @type {HTMLSelectElement} */
  const services = el(
    'select',
    { 'aria-label': 'Only with a span of this service', onchange: () => filterService(services.value) },
    el('option', 'Service'),
  );
  const panel = el('aside.details.panel', { hidden: true });
  const panelButtons = Object.entries(PANELS).map(([name, [title]]) =>
    button(title, () => change({ panel: name === openPanel ? null : name }), { name, 'aria-pressed': false }),
  );
  const slowest = button('Slowest first', () => change({ sort: isSlowest ? 'started' : 'took' }));
  const note = el('p.soft.range', thinningNote(window) + rangeNote('Traces', whole.window, 'search') || null);
  if (seeksWords(query)) {
    const scan = href({ ...state, q: asSubstring(typed), ...(!state.start && whole.window.params) });
    note.prepend('Whole words only. ', el('a', { href: scan }, 'Scan for the text inside words too'), '. ');
  }
  const failure = chipsOf(query).flat().find(({ condition }) => [FAILURE, FAILED].includes(condition));
  function toggleErrors() {
    if (failure) ask(failure.without);
    else if (namesSpans(query)) ask(inSameSpan(query, FAILURE));
    else filterTraces(FAILURE);
  }
  const chosenFilters = [chips(query, ask), unitHint(withColumns(query, columns))];
  const matches = el('span.matches');
  const sidebar = el('aside.facets', { 'aria-label': 'Facets' });
  const tools = el(
    'div.tools',
    button('Errors', toggleErrors, { 'aria-pressed': !!failure }),
    button('Running', () => ask(isRunning ? withoutConditions(query, (part) => running.includes(part)) : inSameSpan(query, RUNNING), { sort: null }), { 'aria-pressed': isRunning }),
    button('Slower than p95', () =>
      attempt(problems, async () => {
        const { spans, field } = durationsOf(query);
        const { series } = await measure(`${spans} | quantile_over_time(${field}, 0.95)`, window);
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
      button('Spans', () => go({ ...read(), list: 'spans' }), { 'aria-pressed': listsSpans }),
      button('Traces', () => go({ ...read(), list: 'traces' }), { 'aria-pressed': !listsSpans }),
      button('Chart', () => go(scope.addressOf({ q: chartOfList(query, read().chart) })), { 'aria-pressed': false }),
    ),
    button('Columns', () =>
      chooseColumns(columns, { q: query, ...allowed(range).params }, (fields) => go({ ...read(), q: withColumns(query, fields), list: 'spans' })),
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
  const changes = !!state.start && changesLine(loadFindings(whole.window));
  const showList = () => replace(root, note, chosenFilters, plot.element, changes, tools, listTools, problems, notices, body);
  showList();

  /** @param {import('../core/url_state.js').Changes} fields */
  const change = (fields) => go({ ...read(), ...fields }, { push: false });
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
    Object.assign(currentVisit(), { isLive, ticked });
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
      await withProgress(place, async () => {
        const fit = await fitted(state);
        await show(place, query, fit ? scope.during(fit) : scope);
      });
      context.announce(place.querySelector('li, p')?.textContent ?? title);
    });
  }

  function sort() {
    const [, value] = orders[order];
    const way = isDown ? -1 : 1;
    const keyed = listing.rows.map((row) => ({ row, key: value(row) }));
    sorted = keyed.sort((a, b) => (a.key < b.key ? -way : a.key > b.key ? way : 0)).map(({ row }) => row);
    longest = sorted.reduce((most, { seconds }) => Math.max(most, seconds), 1e-9);
    for (const head of list.header.children)
      set(head, { 'aria-sort': head.className === order ? (isDown ? 'descending' : 'ascending') : null });
    if (listsSpans) set(body, { style: { '--failure-chars': maxOf([0, ...sorted.map((row) => failureOf(row).length)]) } });
    list.setCount(sorted.length);
    const { hasMore, traces, search } = listing;
    const unlisted = listsSpans ? listing.matches - sorted.length : 0;
    replace(
      said,
      'Showing ',
      listsSpans && `${counted(sorted.length, 'span')} in `,
      `${counted(traces.length, 'trace')}${hasMore ? ', more on scrolling' : ''}`,
      hasMore && !isSlowest && !(order === 'started' && isDown) && ', sorted among these',
      unlisted > 0 && [
        `; ${count(unlisted)} more match beyond ${search.spss} in a trace `,
        search.spss < SPANS_MAX && button('List more', () => change({ spss: SPANS_MAX }), { class: 'link' }),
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
    [runs(trace) && el('span.badge.running', { title: 'It has no end yet. Its duration is the time so far.' }, 'running'), el('a', { tabindex: -1, href: href(addressOf(trace)) }, labelOf(trace))],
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
    const [quick, slow] = ticked.map((id) => listing.traces.find((trace) => trace.id === id) ?? { id, seconds: 0 }).sort((a, b) => a.seconds - b.seconds);
    go({ trace: slow.id, with: quick.id });
  }

  /** @param {string} id A third ticked trace replaces the first. */
  function tick(id) {
    ticked = ticked.includes(id) ? ticked.filter((one) => one !== id) : [...ticked, id].slice(-2);
    currentVisit().ticked = ticked;
    compare.disabled = ticked.length < 2;
    list.refresh();
  }

  function draw() {
    replace(notices, partialNotice(...listing.lacks));
    sort();
    plot.draw(listing.traces, range, { isRunning, isSlowest, isLive });
  }

  /** Resolves when the traces have names. @param {Found[]} added */
  async function show(added) {
    if (!body.isConnected) showList();
    draw();
    const names = [...new Set(sorted.flatMap((one) => one.services))].sort();
    const options = names.map((name) => el('option', { value: name }, name.slice(0, 80)));
    // An open list of options would close.
    if (options.length + 1 !== services.length) replace(services, el('option', { value: '' }, 'Service'), options);
    await Promise.all([nameByTopmost(added), !listsSpans && countFailures(added), !isRunning && markRunning(added)]).catch(rethrowAbort);
    draw();
  }

  async function more() {
    const mine = listing;
    const added = await mine.loadMore();
    if (mine !== listing) return;
    await show(added);
    // After Back, the chosen row may be on a later page.
    if (list.selected === 0) list.select(Math.max(0, chosenIndex()), { scroll: false });
  }

  const chosenIndex = () => sorted.findIndex((row) => rowId(row) === chosen);

  /** @param {import('../components/panel.js').OnProgress} onProgress */
  async function save(onProgress) {
    const mine = listing;
    for (;;) {
      if (listsSpans) await mine.loadRestOfTraces(FILE_ROWS);
      if (!mine.hasMore || mine.rows.length >= FILE_ROWS) break;
      onProgress(mine.rows.length, FILE_ROWS);
      await show(await mine.loadMore());
    }
    await nameByTopmost(mine.traces);
    if (mine !== listing) return;
    draw();
    const rows = sorted.slice(0, FILE_ROWS);
    download(rows, listsSpans ? columns : undefined);
    const isCut = mine.hasMore || rows.length < (listsSpans ? mine.matches : sorted.length);
    if (isCut) replace(notices, partialNotice(...mine.lacks, `the file has ${count(rows.length)} rows, and more match`));
  }

  /** *Live* needs a window that ends now. */
  function followPresent() {
    go({ ...read(), start: null, end: null });
    currentVisit().isLive = true;
  }

  function toggleLive() {
    isLive = !isLive;
    currentVisit().isLive = isLive;
    set(live, { 'aria-pressed': isLive });
    const mine = (liveRuns += 1);
    let polledMs = Date.now();
    keepFresh(problems, async (isResumed) => {
      if (!isLive || mine !== liveRuns) return undefined;
      // Rows must not move under the pointer or the keyboard focus. After a failure the poll is sent anyway, to clear the error.
      if (!isResumed && list.element.matches(':hover, :focus-within')) return LIVE_MS;
      const now = Date.now();
      const news = await listing.poll(Math.min(window.seconds, Math.ceil((now - polledMs) / 1000) + LIVE_OVERLAP_SECONDS));
      polledMs = now;
      if (news.length > 0) await show(news).then(countMatches);
      return LIVE_MS;
    });
  }

  async function countMatches() {
    // Metrics leave running spans out.
    if (isRunning) return;
    replace(matches, await matchesText(query, scope, listing.hasMore || listing.lacks.length > 0 ? undefined : listing.matches));
    if (shownFacets) await shownFacets.recount();
    else replace(sidebar, (shownFacets = facets(query, scope, ask)).content);
  }

  /** @param {import('../components/panel.js').OnProgress} onProgress */
  async function load(onProgress) {
    const slowestOrder = listsSpans && !isRunning ? 'slowest spans' : 'slowest traces';
    const mine = (listing = new Listing({ query, columns, window, listsSpans, spss, order: isSlowest ? slowestOrder : 'newest' }));
    mine.onPreview = (percent) => {
      showScanned(onProgress, percent);
      if (mine === listing && mine.traces.length > 0) draw();
    };
    const [added, fit] = await Promise.all([mine.loadMore(), fitted(state)]);
    mine.onPreview = undefined;
    if (mine !== listing) return;
    range = fit ?? range;
    context.announce(`${counted(mine.traces.length, 'trace')} found`);
    if (added.length === 0) {
      const why = await noMatch(query, scope);
      // *Live* may have found a trace meanwhile.
      if (mine.traces.length === 0) replace(root, note, chosenFilters, tools, problems, replace(notices, partialNotice(...mine.lacks)), why);
      return;
    }
    list.element.scrollTop = 0;
    attempt(problems, () => show(added));
    showPanel(read().panel ?? '');
    attempt(problems, async () => {
      await withProgress(root, async () => {
        await countMatches();
        await plot.load(range, { isWhole: !mine.hasMore, isSlowest });
      });
      plot.draw(listing.traces, range, { isRunning, isSlowest, isLive });
    });
    // The focus would pause *Live*.
    if (isLive || document.activeElement !== document.body) return;
    // Enter opens the first trace, or the one that the user has just come back from.
    list.select(Math.max(0, chosenIndex()));
    list.element.focus({ preventScroll: true });
  }

  const wasLive = currentVisit().isLive;
  update();
  if (wasLive) toggleLive();
  return {
    update,
    close() {
      isLive = false;
      list.close();
    },
  };
}
