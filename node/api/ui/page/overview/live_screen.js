/**
 * The frame of home and of a service's page: the empty state, the refresh of a window that ends now, and the panels that both have.
 *
 * Each round searches the newest traces, which also tells whether the reader is signed in and the window has spans. It then
 * starts every panel that is not still loading, and waits for none.
 */

/** @import { Panel } from '../components/panel.js' */
/** @import { State, Window } from '../core/url_state.js' */
import { changesView, loadChanges, unknown } from '../components/changes.js';
import { commands, nearest, nothingIn } from '../components/empty_state.js';
import { attempt, partialNotice } from '../components/error_view.js';
import { panel, withProgress } from '../components/panel.js';
import { pagedTable, refresh } from '../components/tables.js';
import { fetchJson, pause } from '../core/api_client.js';
import { el, replace } from '../core/dom.js';
import { clock } from '../core/format.js';
import { total } from '../core/metrics.js';
import { measure } from '../core/requests.js';
import { loadSettings, settings } from '../core/settings.js';
import { thinningNote } from '../core/thinning.js';
import { allowed, fitted, rangeNote } from '../core/time_range.js';
import { edges, href, windowOf } from '../core/url_state.js';
import { ERROR_COLUMNS, errorRows } from './error_groups.js';
import { unfinishedSpans } from './running_now.js';
import { listItems, searchTraces } from './trace_lists.js';

const REFRESH_MS = 10_000;
/** Longer windows refresh this many times per length: they cost more and change less. */
const REFRESHES_PER_WINDOW = 1440;
/** Poll interval while the window is empty. */
const WAIT_MS = 2000;
/** The panels start without the newest traces after this time. */
const PATIENCE_MS = 500;
/** Changes are looked for at most this often, and costly panels are refreshed this often. */
const [CHANGES_MS, COSTLY_MS] = [30_000, 120_000];

/**
 * @param {HTMLElement} root
 * @param {State} state
 * @param {import('../start.js').Context} context
 * @param {string} spans The filter of the screen
 */
export function liveScreen(root, state, context, spans) {
  const isAll = state.service === undefined;
  const [problems, partial, nothing, note] = [el('div.problems'), el('div.notices'), el('div.nothing'), el('p.soft.range')];
  const content = el('div.overview', { 'aria-busy': true });
  // A window from an onset grows.
  const window = () => windowOf(state);
  const recent = () => allowed(allowed(window()), 'search');

  /** @type {Promise<Window> | undefined} */
  let fitting;
  /** The range of charts and rates. Panels that ask at the same time share its queries. */
  const range = () => (fitting ??= fitRange().finally(() => (fitting = undefined)));
  async function fitRange() {
    const fit = await fitted(state);
    refresh(
      note,
      fit
        ? [`Since ${clock(edges(fit)[0])}, the first span of this hour. `, el('a', { href: href({ ...state, since: '1h' }) }, 'Whole hour')]
        : thinningNote(window()) + rangeNote(isAll ? 'Error groups and traces' : 'All but the charts', window()) || null,
    );
    return fit ?? window();
  }

  let changesAskedAt = -Infinity;
  const causes = el('div', el('p.soft', 'Looking for changes…'));
  const changes = panel('changes', causes, async () => {
    if (Date.now() - changesAskedAt < CHANGES_MS) return [];
    changesAskedAt = Date.now();
    await loadChanges(window(), spans).then(
      (found) => {
        refresh(causes, changesView(found));
        // A new node has its verdict with the next refresh.
        if (found.result.verdict === 'inconclusive') changesAskedAt = -Infinity;
      },
      (error) => replace(causes, unknown(error)),
    );
    return [];
  });

  const groups = pagedTable('error-groups', ERROR_COLUMNS, 5, 'No span has failed.');
  const errors = panel('failures', [el('h2', isAll ? 'Errors, where they began' : 'Errors'), groups.element], async () => {
    const { rows, lacks } = await errorRows(spans, allowed(allowed(await range()), 'search'));
    await groups.show(rows);
    return lacks;
  });

  const [running, loadUnfinished] = [el('div.two.unfinished'), unfinishedSpans(spans)];
  const unfinished = panel('jobs', running, async () => {
    const sections = await loadUnfinished(recent());
    refresh(running, ...sections.map(({ element }) => element));
    return sections.map(({ lack }) => lack);
  });
  const unfinishedPlace = el('div.contents', unfinished.element);

  const newestList = el('ol.traces');
  const newest = el('section.part', el('h2', 'Newest traces'), newestList);

  /** Whether a long window has spans before its searchable part. */
  const hasOlderSpans = async () =>
    recent().seconds < window().seconds && total((await measure(`${spans} | count_over_time()`, window())).series) > 0;

  async function drawNothing() {
    replace(note);
    const [link] = await Promise.all([nearest(spans), loadSettings()]);
    if (link || state.env || !isAll) replace(nothing, nothingIn(window()), link && el('p', 'The newest span is from ', link));
    else if (settings.view.length > 0) replace(nothing, el('h1', 'Your view has no spans yet.'));
    // The commands are not redrawn, so that a selection in them survives.
    else if (!nothing.querySelector('code')) {
      const { receivers } = await fetchJson('/api/status/ingest');
      replace(nothing, el('h1', 'No spans yet. Send some:'), commands(receivers), el('p.soft', 'They appear here by themselves.'));
    }
  }

  /** @type {Panel[]} */
  const panels = [];
  let lack = '';
  const drawLacks = () => void replace(partial, partialNotice(lack, ...panels.flatMap(({ lacks }) => lacks)));
  /** Has the screen's notice say why a panel is partial. @param {Panel} one */
  const follow = (one) => panels.push(Object.assign(one, { onLoad: drawLacks }));

  /**
   * @param {import('../core/dom.js').Child} layout
   * @param {Panel[]} own The screen's panels, the most urgent first: a browser sends six requests at a time
   * @param {Panel[]} [costly] Those that take many queries and rarely change
   */
  function start(layout, own, costly = []) {
    replace(root, problems, partial, nothing, note, replace(content, layout));
    const main = [...own, errors, changes];
    let costlyAt = -Infinity;
    [...main, ...costly, unfinished].forEach(follow);

    function loadPanels() {
      const areDue = Date.now() - costlyAt >= COSTLY_MS;
      if (areDue) costlyAt = Date.now();
      // A panel rests as long as it has loaded, so that an open page does not keep the node busy.
      const due = [...main, ...(areDue ? costly : [])].filter(({ restedAtMs }) => restedAtMs <= Date.now());
      Promise.all(due.map((one) => one.load())).then(() => (content.ariaBusy = 'false'));
    }

    attempt(problems, async () => {
      // After a sign-in or an outage every panel is due.
      costlyAt = changesAskedAt = -Infinity;
      for (const one of panels) one.restedAtMs = 0;
      for (;;) {
        const searching = withProgress(newest, () => searchTraces(spans, recent()));
        const isLate = !content.hidden && !(await Promise.race([searching, pause(PATIENCE_MS)]));
        if (isLate) loadPanels();
        const found = await searching;
        const isEmpty = found.entries.length === 0 && !(await hasOlderSpans());
        if (isEmpty !== content.hidden) {
          if (!isEmpty) context.announce('Spans have arrived.');
          content.hidden = isEmpty;
          // A job that has run for hours is shown also while nothing else arrives.
          (isEmpty ? root : unfinishedPlace).append(unfinished.element);
        }
        if (isEmpty) {
          costlyAt = -Infinity;
          await drawNothing();
        } else {
          replace(nothing);
          refresh(newestList, listItems(found.entries));
          if (!isLate) loadPanels();
        }
        ({ lack } = found);
        drawLacks();
        replace(problems);
        if (!window().isLive) return;
        unfinished.load();
        await pause(isEmpty ? WAIT_MS : Math.max(REFRESH_MS, (recent().seconds * 1000) / REFRESHES_PER_WINDOW));
        while (document.hidden) await pause(WAIT_MS);
      }
    });
  }

  return { start, follow, range, recent, newest, changes: changes.element, errors: errors.element, unfinished: unfinishedPlace };
}
