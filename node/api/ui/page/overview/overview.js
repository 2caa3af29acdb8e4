/**
 * The overview: what changed, rate, errors and percentiles over time, error groups, a table by service, and the newest and slowest
 * traces. For one service the table is by operation, and its callers and dependencies are added.
 *
 * Beyond `metrics_range_max` the node answers only by service, kind and status. The charts and the table of services use nothing
 * else; the other parts cover the newest allowed part of the window.
 */

/** @import { Series } from '../core/metrics.js' */
/** @import { Window } from '../core/url_state.js' */
import { changesView, loadChanges, unknown } from '../components/changes.js';
import { serviceLabel } from '../components/colour.js';
import { commands, nearest, nothingIn } from '../components/empty_state.js';
import { attempt, partialNotice } from '../components/error_view.js';
import { lineChart, sparkline } from '../components/line_chart.js';
import { failedShare, pagedTable, refresh } from '../components/tables.js';
import { fetchJson, pause } from '../core/api_client.js';
import { el, replace } from '../core/dom.js';
import { clock, inSeconds, perSecond } from '../core/format.js';
import { countOf, failedOf, keyOf, queryMetrics, SERVICE, sum, total, trimmed, valuesBy } from '../core/metrics.js';
import { loadSettings, settings } from '../core/settings.js';
import { thinningNote } from '../core/thinning.js';
import { allowed, fitted, rangeNote, stepIn, SUMMARY_STEP } from '../core/time_range.js';
import { atLeast, equals, FAILED, serviceIs, slowestFirst, withFilter } from '../core/traceql.js';
import { between, edges, go, href, windowOf } from '../core/url_state.js';
import { neighbours } from '../map/calls.js';
import { ERROR_COLUMNS, loadErrors } from './error_groups.js';
import { neverEnded, runningNow } from './running_now.js';
import { listItems, searchTraces, slowestSpans } from './trace_lists.js';

const REFRESH_MS = 10_000;
/** Longer windows refresh this many times per length: they cost more and change less. */
const REFRESHES_PER_WINDOW = 1440;
/** Poll interval while the window is empty. */
const WAIT_MS = 2000;
/** Changes are looked for at most this often. */
const CHANGES_MS = 30_000;
const INCOMING = ['server', 'consumer'];
const OUTGOING = ['client', 'producer'];
const ROOTS = '{ nestedSetParent < 0 }';

/** @param {string} filter @param {string[]} kinds */
const withKinds = (filter, kinds) => withFilter(filter, `(${kinds.map((kind) => `kind = ${kind}`).join(' || ')})`);
/** @param {Series[]} series @param {string[]} kinds */
const ofKinds = (series, kinds) => series.filter(({ labels }) => kinds.includes(labels.kind));

/** @param {Series[]} series By kind and status @param {string} filter @param {string[]} kinds */
const errorShare = (series, filter, kinds) => failedShare(ofKinds(series, kinds), withKinds(filter, kinds));

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const { service } = state;
  const isAll = service === undefined;
  const window = windowOf(state);
  const recent = allowed(allowed(window), 'search');
  const spans = isAll ? '{ }' : `{ ${serviceIs(service)} }`;
  const requests = withKinds(spans, INCOMING);
  /** The spans that the charts count: on home a request is a trace, however many services it passes. Summaries know no roots. */
  let charted = isAll && allowed(window) === window ? ROOTS : requests;
  /** The same for errors. While no root fails, those of the services below are shown. */
  let failing = charted;
  const by = isAll ? SERVICE : 'name';
  /** Reasons why answers of this refresh are partial. @type {string[]} */
  let lacks = [];

  /** @template {{ lack: string }} T @param {Promise<T>} request */
  async function noted(request) {
    const answer = await request;
    lacks.push(answer.lack);
    return answer;
  }

  const cards = el('div.cards');
  /** @param {string} label @param {(value: number) => string} format @param {(value?: number) => string} condition that a click searches */
  function card(label, format, condition) {
    const head = el('h2', label);
    const { element, show } = lineChart(`${label} over time`, format, (from, to, value) =>
      go({ q: withFilter(label === 'Errors' ? failing : charted, condition(value)), ...between(from, to) }),
    );
    cards.append(el('section.card', head, element));
    return { head, show };
  }
  const rate = card('Requests', perSecond, () => '');
  const errors = card('Errors', perSecond, () => FAILED);
  const percentiles = card('Percentiles', inSeconds, (value) => (value === undefined ? '' : atLeast('duration', value)));

  const changes = el('section.changes', el('p.soft', 'Looking for changes…'));
  const problems = el('div.problems');
  const nothing = el('div.nothing');
  const note = el('p.soft.range');
  const errorGroups = pagedTable('error-groups', ERROR_COLUMNS, 6, 'No span has failed.');
  const columns = { Rate: 'number', 'Over time': 'wide', Errors: 'number', ...(isAll && { 'Failed calls': 'number' }), p95: 'number' };
  const services = pagedTable(
    'services',
    { [isAll ? 'Service' : 'Operation']: '', ...columns },
    10,
    'No requests in this window: no span of the kind server or consumer.',
  );
  const calls = el('div.two.neighbours');
  const unfinished = el('div.two.unfinished');
  const [newest, slowest] = [el('ol.traces'), el('ol.traces.slowest')];
  const content = el(
    'div.overview',
    { 'aria-busy': true },
    !isAll &&
      el(
        'div.trace-head',
        el('h1', serviceLabel(service)),
        el('a', { href: href({ q: requests, panel: 'breakdown' }) }, 'For whom?'),
        el('a', { href: href({ versions: service }) }, 'Compare versions'),
      ),
    changes,
    el('section.failures', el('h2', isAll ? 'Errors, where they began' : 'Errors'), errorGroups.element),
    cards,
    services.element,
    el('div.two', el('section', el('h2', 'Newest traces'), newest), el('section', el('h2', 'Slowest requests'), slowest)),
    !isAll && calls,
  );
  replace(root, problems, nothing, note, content);
  context.title(service ?? '');

  /** @param {string} filter @param {string} label @param {Window} range */
  async function ratesBy(filter, label, range) {
    const whole = await noted(queryMetrics(`${filter} | rate() by (${label}, kind, status)`, range.params, stepIn(range)));
    // The node rounds the step up when it answers from summaries.
    const step = (whole.ends[1] - whole.ends[0]) / 1000 || SUMMARY_STEP;
    // Numbers cover the whole range, including the intervals that the curves omit at its edges.
    for (const one of whole.series) one.value = countOf(one, whole.ends, step) / range.seconds;
    return trimmed(whole, edges(range)[0]);
  }

  /** The rates of the roots; none if the charts count every hop, as they must where no root is sent. @param {Window} range */
  async function rootRates(range) {
    if (!isAll || allowed(window) !== window) return undefined;
    const roots = await ratesBy(ROOTS, SERVICE, range);
    charted = total(roots.series) > 0 ? ROOTS : requests;
    return charted === ROOTS ? roots : undefined;
  }

  /** @param {Window} range @param {ReturnType<typeof rootRates>} ofRoots */
  async function drawRates(range, ofRoots) {
    const tableRange = isAll ? range : allowed(range);
    const [roots, rates, ofOperations, slow] = await Promise.all([
      ofRoots,
      ratesBy(spans, SERVICE, range),
      !isAll && ratesBy(requests, by, tableRange),
      noted(queryMetrics(`${requests} | quantile_over_time(duration, 0.95) by (${by})`, tableRange.params)),
    ]);
    const incoming = roots?.series ?? ofKinds(rates.series, INCOMING);
    failing = total(failedOf(incoming)) > 0 ? charted : requests;
    const judged = failing === charted ? incoming : ofKinds(rates.series, INCOMING);
    const [failed, failedCalls] = [failedShare(judged, failing), errorShare(rates.series, spans, OUTGOING)].map((one) => el('strong', one));
    replace(rate.head, isAll && !roots ? 'Requests to all services ' : 'Requests ', el('strong', perSecond(total(incoming))));
    refresh(errors.head, 'Errors ', failed, '  Failed calls ', failedCalls);
    rate.show([{ name: '', points: sum(incoming, rates.ends.length), class: 'accent' }], rates.ends);
    errors.show([{ name: '', points: sum(failedOf(judged), rates.ends.length), class: 'failed' }], rates.ends);

    const { series, ends } = ofOperations || rates;
    const p95 = valuesBy(slow.series, keyOf(by));
    const groups = Array.from(Map.groupBy(series, keyOf(by)), ([name, all]) => ({ name, all, served: ofKinds(all, INCOMING) }));
    groups.sort((a, b) => total(b.served) - total(a.served));
    await services.show(
      groups.map(({ name, all, served }) => () => {
        const filter = withFilter(spans, equals(by, name));
        return [
          isAll
            ? el('a', { href: href({ service: name }) }, serviceLabel(name))
            : el('a', { href: href({ q: withKinds(filter, INCOMING) }) }, name || '(no name)'),
          perSecond(total(served)),
          sparkline(sum(served, ends.length)),
          errorShare(all, filter, INCOMING),
          ...(isAll ? [errorShare(all, filter, OUTGOING)] : []),
          inSeconds(p95.get(name) ?? NaN) || '–',
        ];
      }),
    );
  }

  /** @param {Window} range */
  async function drawDurations(range) {
    const q = `${charted} | quantile_over_time(duration, 0.5, 0.95, 0.99`;
    const [curves, overall] = await Promise.all([
      noted(queryMetrics(`${q})`, range.params, stepIn(range))),
      noted(queryMetrics(`${q}, 0.9999)`, range.params)),
    ]);
    const { series, ends } = trimmed(curves, edges(range)[0]);
    const [lines, totals] = [series, overall.series].map((some) => some.toSorted((a, b) => Number(a.labels.p) - Number(b.labels.p)));
    const values = totals.map(({ value = 0 }) => value);
    const names = ['p50', 'p95', 'p99'];
    replace(
      percentiles.head,
      names.map((name, at) => [el(`span.${name}`, name), ' ', el('strong', inSeconds(values[at]) || '–'), '  ']),
    );
    percentiles.show(
      lines.map(({ points }, at) => ({ name: names[at], points, class: names[at] })),
      ends,
    );
    const slow = isAll ? searchTraces(slowestFirst(spans), recent) : slowestSpans(requests, recent, [0, ...values.slice(2)]);
    refresh(slowest, listItems((await noted(slow)).entries));
  }

  let changesAskedAt = -Infinity;
  /** The rest of the screen does not wait for it. */
  function drawChanges() {
    if (Date.now() - changesAskedAt < CHANGES_MS) return;
    changesAskedAt = Date.now();
    loadChanges(window, spans).then(
      (found) => {
        refresh(changes, changesView(found));
        // A new node has its verdict with the next refresh.
        if (found.result.verdict === 'inconclusive') changesAskedAt = -Infinity;
      },
      (error) => replace(changes, unknown(error)),
    );
  }

  async function drawAll() {
    const fit = await fitted(state);
    const range = fit ?? window;
    refresh(
      note,
      fit
        ? [`Since ${clock(edges(fit)[0])}, the first span of this hour. `, el('a', { href: href({ service, since: '1h' }) }, 'Whole hour')]
        : thinningNote(window) + rangeNote(isAll ? 'Error groups and traces' : 'All but the charts', window) || null,
    );
    drawChanges();
    const ofRoots = rootRates(range);
    await Promise.all([
      noted(loadErrors(spans, fit ?? recent)).then(({ rows }) => errorGroups.show(rows)),
      drawRates(range, ofRoots),
      ofRoots.then(() => drawDurations(range)),
    ]);
    content.ariaBusy = 'false';
    // Calls take many queries and rarely change: they are loaded once.
    if (!isAll && !calls.firstChild) await attempt(calls, async () => replace(calls, await neighbours(service, recent)));
  }

  /** A week is searched only once. @type {ReturnType<typeof neverEnded> | undefined} */
  let dead;
  /** A job that has run for hours is shown also while nothing else arrives. @param {boolean} isEmpty */
  function drawUnfinished(isEmpty) {
    const before = isEmpty ? nothing : services.element;
    if (before.nextSibling !== unfinished) before.after(unfinished);
    return attempt(unfinished, async () => {
      const running = await noted(runningNow(spans, recent));
      const ended = await noted(dead ?? neverEnded(spans));
      dead = Promise.resolve(ended);
      refresh(unfinished, running.element, ended.element);
    });
  }

  /** Whether a long window has spans before its searchable part. */
  const hasOlderSpans = async () =>
    recent !== window && total((await queryMetrics(`${spans} | count_over_time()`, window.params)).series) > 0;

  async function drawNothing() {
    replace(note);
    const [link] = await Promise.all([nearest(spans), loadSettings()]);
    if (link) replace(nothing, nothingIn(window), el('p', 'The newest span is from ', link));
    else if (settings.view.length > 0) replace(nothing, el('h1', 'Your view has no spans yet.'));
    // The commands are not redrawn, so that a selection in them survives.
    else if (!nothing.querySelector('code')) {
      const { receivers } = await fetchJson('/api/status/ingest');
      replace(nothing, el('h1', 'No spans yet. Send some:'), commands(receivers), el('p.soft', 'They appear here by themselves.'));
    }
  }

  attempt(problems, async () => {
    for (;;) {
      lacks = [];
      const { entries } = await noted(searchTraces(spans, recent));
      const isEmpty = entries.length === 0 && !(await hasOlderSpans());
      if (!isEmpty && content.hidden) context.announce('Spans have arrived.');
      content.hidden = isEmpty;
      if (isEmpty) await drawNothing();
      else {
        replace(nothing);
        refresh(newest, listItems(entries));
        await drawAll();
      }
      if (window.isLive) await drawUnfinished(isEmpty);
      replace(problems, partialNotice(...lacks));
      if (!window.isLive) return;
      await pause(isEmpty ? WAIT_MS : Math.max(REFRESH_MS, (recent.seconds * 1000) / REFRESHES_PER_WINDOW));
      while (document.hidden) await pause(WAIT_MS);
    }
  });
}
