/**
 * The frame of home and of a service's page: the empty state, the refresh of a window that ends now, and the panels that both have.
 *
 * Each round loads the counts and searches the newest traces, which also tells whether the reader is signed in and the window has
 * spans. The panels that scan start after the counts, so that they do not compete for the node. Nothing waits for them. Among
 * millions of spans they scan a part of the window, and say so.
 */

/** @import { Panel } from '../components/panel.js' */
/** @import { State, Window } from '../core/url_state.js' */
import { changesView, loadChanges, unknown } from '../components/changes.js';
import { commands, nearest, nothingIn } from '../components/empty_state.js';
import { attempt, partialNotice } from '../components/error_view.js';
import { panel, withProgress } from '../components/panel.js';
import { pagedTable, refresh } from '../components/tables.js';
import { fetchJson, pause, rethrowAbort } from '../core/api_client.js';
import { loadServices, PATIENCE_MS, quickPart } from '../core/counts.js';
import { button, el, replace } from '../core/dom.js';
import { clock, inSeconds } from '../core/format.js';
import { loadSettings, settings } from '../core/settings.js';
import { thinningNote } from '../core/thinning.js';
import { allowed } from '../core/time_range.js';
import { edges, href, windowOf } from '../core/url_state.js';
import { ERROR_COLUMNS, errorRows } from './error_groups.js';
import { unfinishedSpans } from './running_now.js';
import { listItems, searchTraces } from './trace_lists.js';

const REFRESH_MS = 10_000;
/** Longer windows refresh this many times per length: they cost more and change less. */
const REFRESHES_PER_WINDOW = 1440;
/** The first numbers have the node to themselves for this time at most. */
const HEAD_START_MS = 500;
/** Poll interval while the window is empty. */
const WAIT_MS = 2000;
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

  /** The counts by service of the latest round, and the range of its panels. @type {ReturnType<typeof loadServices> | undefined} */
  let loaded;
  let [isLoading, isBusy] = [false, false];
  async function load() {
    const whole = window();
    isLoading = true;
    const found = await loadServices(whole, state, !state.since && !state.start).finally(() => (isLoading = false));
    isBusy = !!found.counts.quickScan;
    const toWhole = el('a', { href: href({ ...state, since: '1h' }) }, 'Whole hour');
    refresh(
      note,
      found.range === whole
        ? thinningNote(whole) || null
        : [`Since ${clock(edges(found.range)[0])}, the first request of this hour. `, toWhole],
    );
    return found;
  }
  const counts = async () => (await (loaded = isLoading && loaded ? loaded : load())).counts;
  /** If the counts fail, their own panel says so. */
  const latest = async () => (await loaded?.catch(rethrowAbort)) || undefined;
  async function headStart() {
    await Promise.race([latest(), pause(HEAD_START_MS)]);
    await pause(0);
  }
  const range = async () => (!state.since && !state.start && (await latest())?.range) || window();

  /**
   * A panel that scans spans. Its heading names the part of the window that it shows, and offers more.
   * @param {string} name
   * @param {string} title
   * @param {HTMLElement} body
   * @param {(part: Window, isQuick: boolean) => Promise<string[]>} scan
   */
  function scanning(name, title, body, scan) {
    const said = el('span.soft.scanned');
    let isWhole = false;
    const self = panel(name, [el('div.heading', el('h2', title), said), body], async () => {
      const [whole, counts] = [await range(), (await latest())?.counts];
      const most = allowed(allowed(whole), 'search');
      const part = isWhole ? most : quickPart(most, counts, name === 'failures' ? counts?.all?.failures : []);
      const lacks = await scan(part, part !== most);
      const [from, to] = edges(part);
      const scanMore = () => {
        isWhole = true;
        self.load();
      };
      refresh(
        said,
        part !== whole &&
          (to < edges(whole)[1] - 60_000 ? `only ${clock(from)} to ${clock(to)} ` : `only the newest ${inSeconds(part.seconds)} `),
        part !== most && button(`Scan ${inSeconds(most.seconds)}`, scanMore, { class: 'more' }),
      );
      return lacks;
    });
    return self;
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
  const errors = scanning('failures', isAll ? 'Errors, where they began' : 'Errors', groups.element, async (part, isQuick) => {
    const { rows, lacks } = await errorRows(spans, part, isQuick);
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
  const hasOlderSpans = async () => recent().seconds < window().seconds && (await counts()).rows.length > 0;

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
   * @param {Panel[]} counted The panels that show counts; the first asks for `counts`
   * @param {Panel[]} scanned
   * @param {Panel[]} [costly] Those that scan much and rarely change
   */
  function start(layout, counted, scanned, costly = []) {
    replace(root, problems, partial, nothing, note, replace(content, layout));
    const main = [errors, changes, ...scanned];
    let costlyAt = -Infinity;
    [...counted, ...main, ...costly, unfinished].forEach(follow);

    /** A panel rests as long as it has loaded, so that an open page does not keep the node busy. @param {Panel[]} some */
    const loadDue = (some) => Promise.all(some.filter(({ restedAtMs }) => restedAtMs <= Date.now()).map((one) => one.load()));

    let countedAt = -Infinity;
    /** Counts cover the whole window, so those of weeks are refreshed less often than the panels of its newest day. */
    function loadCounted() {
      if (Date.now() - countedAt < (window().seconds * 1000) / REFRESHES_PER_WINDOW) return loadDue([]);
      countedAt = Date.now();
      return loadDue(counted);
    }

    /** @param {Promise<unknown>} counting */
    function startScans(counting) {
      const areDue = Date.now() - costlyAt >= COSTLY_MS;
      if (areDue) costlyAt = Date.now();
      Promise.all([counting, loadDue([...main, ...(areDue ? costly : [])])]).then(() => (content.ariaBusy = 'false'));
    }

    /**
     * True once the counts are there and either they or the search show spans, or when patience ends. False if the search finds none.
     * @param {Promise<unknown>} counting
     * @param {ReturnType<typeof searchTraces>} searching
     */
    function mayScan(counting, searching) {
      const counted = counting.then(() => true);
      const searched = searching.then(({ entries }) => entries.length > 0 && counted);
      const hasRequests = latest().then((found) => (found?.counts.rows.length ? counted : searched));
      return Promise.race([searched, hasRequests, pause(PATIENCE_MS).then(() => true)]);
    }

    attempt(problems, async () => {
      // After a sign-in or an outage every panel is due.
      countedAt = costlyAt = changesAskedAt = -Infinity;
      for (const one of panels) one.restedAtMs = 0;
      for (;;) {
        const counting = content.hidden ? undefined : loadCounted();
        await headStart();
        const searching = withProgress(newest, () => searchTraces(spans, recent(), { isBusy }));
        const haveStarted = counting && (await mayScan(counting, searching));
        // Throws if the screen was left meanwhile, which panels do not.
        await pause(0);
        if (haveStarted) startScans(counting);
        const found = await searching;
        const isEmpty = found.entries.length === 0 && !(await hasOlderSpans());
        if (isEmpty !== content.hidden) {
          if (!isEmpty) context.announce('Spans have arrived.');
          content.hidden = isEmpty;
          // A job that has run for hours is shown also while nothing else arrives.
          (isEmpty ? root : unfinishedPlace).append(unfinished.element);
        }
        if (isEmpty) {
          countedAt = costlyAt = -Infinity;
          for (const one of counted) one.restedAtMs = 0;
          await drawNothing();
        } else {
          replace(nothing);
          refresh(newestList, listItems(found.entries));
          if (!haveStarted) startScans(counting ?? loadCounted());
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

  return {
    start,
    counts,
    latest,
    headStart,
    range,
    scanning,
    newest,
    changes: changes.element,
    errors: errors.element,
    unfinished: unfinishedPlace,
  };
}
