/**
 * The frame of home and of a service's page: the empty state, the refresh of a window that ends now, and the panels that both have.
 *
 * Each round loads the counts and searches the newest traces, which also tells whether the reader is signed in and the window has
 * spans. The panels that scan start after the counts by service, so that they do not delay the charts. Nothing waits for them.
 * "What changed?" starts with the counts, because it takes longest and its first steps use one core.
 */

/** @import { Panel } from '../components/panel.js' */
/** @import { Entries } from './trace_lists.js' */
import { changesPanel } from '../components/changes.js';
import { commands, nearest, nothingIn } from '../components/empty_state.js';
import { attempt, partialNotice } from '../components/error_view.js';
import { panel, withProgress } from '../components/panel.js';
import { refresh } from '../components/tables.js';
import { fetchJson, pause } from '../core/api_client.js';
import { PATIENCE_MS } from '../core/counts.js';
import { el, replace } from '../core/dom.js';
import { loadSettings, settings } from '../core/settings.js';
import { allowed } from '../core/time_range.js';
import { windowOf } from '../core/url_state.js';
import { unfinishedSpans } from './running_now.js';
import { PanelGroup } from './schedule.js';
import { ScreenCounts } from './screen_counts.js';
import { listItems, searchTraces } from './trace_lists.js';

const REFRESH_MS = 10_000;
/** Longer windows refresh this many times per length: they cost more and change less. */
const REFRESHES_PER_WINDOW = 1440;
/** Poll interval while the window is empty. */
const WAIT_MS = 2000;
const COSTLY_MS = 120_000;

/** @param {import('../core/url_state.js').Window} window */
const refreshMsOf = ({ seconds }) => (seconds * 1000) / REFRESHES_PER_WINDOW;

export class LiveScreen {
  #problems = el('div.problems');
  #notices = el('div.notices');
  #emptyState = el('div.nothing');
  #content = el('div.overview', { 'aria-busy': true });
  #newestList = el('ol.traces');
  #newestLack = '';
  #counted = new PanelGroup([], () => refreshMsOf(this.#window));
  #explained = new PanelGroup([]);
  #scanned = new PanelGroup([]);
  #costly = new PanelGroup([], () => COSTLY_MS);
  #running;
  newest = el('section.part', el('h2', 'Newest traces'), this.#newestList);

  /**
   * @param {HTMLElement} root
   * @param {import('../core/url_state.js').State} state
   * @param {import('../start.js').Context} context
   * @param {string} spans The filter of the screen
   * @param {(services: string[]) => void} [onCauses]
   */
  constructor(root, state, context, spans, onCauses) {
    this.root = root;
    this.state = state;
    this.context = context;
    this.spans = spans;
    this.counts = new ScreenCounts(state);
    this.changes = changesPanel(state, spans, onCauses);
    this.#running = this.#runningPanel();
    this.unfinished = el('div.contents', this.#running.element);
  }

  /** A window from an onset grows, so it is read anew. */
  get #window() {
    return windowOf(this.state);
  }

  get #searchable() {
    return allowed(allowed(this.#window), 'search');
  }

  get #panels() {
    return [...this.#counted.panels, this.changes, ...this.#scanned.panels, ...this.#costly.panels, this.#running];
  }

  /**
   * @param {import('../core/dom.js').Child} layout
   * @param {object} panels
   * @param {Panel[]} panels.counted Those that show counts; the first loads `counts`
   * @param {Panel[]} panels.scanned
   * @param {Panel[]} [panels.costly] Those that scan much and rarely change
   */
  start(layout, { counted, scanned, costly = [] }) {
    this.#counted.panels = counted;
    this.#explained.panels = [this.changes];
    this.#scanned.panels = scanned;
    this.#costly.panels = costly;
    for (const one of this.#panels) one.onLoad = () => this.#drawNotices();
    replace(this.root, this.#problems, this.#notices, this.#emptyState, this.counts.note, replace(this.#content, layout));
    attempt(this.#problems, () => this.#run());
  }

  /** Begins again after a sign-in or an outage. */
  async #run() {
    this.#makeAllDue();
    for (;;) {
      await this.#round();
      if (!this.#window.isLive) return;
      this.#running.load();
      await pause(this.#content.hidden ? WAIT_MS : Math.max(REFRESH_MS, refreshMsOf(this.#searchable)));
      while (document.hidden) await pause(WAIT_MS);
    }
  }

  async #round() {
    const counting = this.#content.hidden ? undefined : this.#counted.loadDue();
    const explaining = counting && this.#explained.loadDue();
    await this.counts.headStart();
    const searching = withProgress(this.newest, () => searchTraces(this.spans, this.#searchable, { isBusy: this.counts.isBusy }));
    const scansEarly = counting && (await this.#mayScan(counting, searching));
    // Throws if the screen was left meanwhile, which panels do not.
    await pause(0);
    if (scansEarly) this.#startScans(counting, explaining);

    const { entries, lack } = await searching;
    if (entries.length > 0 || (await this.#hasOlderSpans())) {
      this.#showContent();
      refresh(this.#newestList, listItems(entries));
      if (!scansEarly) this.#startScans(counting, explaining);
    } else {
      this.#hideContent();
      await this.#drawEmptyState();
    }
    this.#newestLack = lack;
    this.#drawNotices();
    replace(this.#problems);
  }

  /**
   * True once the counts by service show requests, once all counts are there and the search shows spans, or when patience ends. False
   * if the search finds none.
   * @param {Promise<void>} counting
   * @param {Promise<Entries>} searching
   */
  #mayScan(counting, searching) {
    const counted = counting.then(() => true);
    const searched = searching.then(({ entries }) => entries.length > 0 && counted);
    const hasRequests = this.counts.latest().then((found) => (found?.counts.rows.length ? true : searched));
    return Promise.race([searched, hasRequests, pause(PATIENCE_MS).then(() => true)]);
  }

  /** @param {Promise<void>} counting @param {Promise<void>} explaining Both start now if the round has not started them */
  async #startScans(counting = this.#counted.loadDue(), explaining = this.#explained.loadDue()) {
    await Promise.all([counting, explaining, this.#scanned.loadDue(), this.#costly.loadDue()]);
    this.#content.ariaBusy = 'false';
  }

  #makeAllDue() {
    for (const group of [this.#counted, this.#explained, this.#scanned, this.#costly]) group.makeDue();
  }

  /** Whether a long window has spans before its searchable part. */
  async #hasOlderSpans() {
    return this.#searchable.seconds < this.#window.seconds && (await this.counts.load()).rows.length > 0;
  }

  #showContent() {
    if (!this.#content.hidden) return;
    this.#content.hidden = false;
    this.unfinished.append(this.#running.element);
    replace(this.#emptyState);
    this.context.announce('Spans have arrived.');
  }

  #hideContent() {
    // A job that has run for hours is shown also while nothing else arrives.
    if (!this.#content.hidden) this.root.append(this.#running.element);
    this.#content.hidden = true;
    replace(this.counts.note);
    this.#makeAllDue();
  }

  async #drawEmptyState() {
    const place = this.#emptyState;
    const [link] = await Promise.all([nearest(this.spans), loadSettings()]);
    const isNarrowed = this.state.env || this.state.service !== undefined;
    // The commands are not redrawn, so that a selection in them survives.
    const hasCommands = place.querySelector('code');
    if (link || isNarrowed) replace(place, nothingIn(this.#window), link && el('p', 'The newest span is from ', link));
    else if (settings.view.length > 0) replace(place, el('h1', 'Your view has no spans yet.'));
    else if (!hasCommands) {
      const { receivers } = await fetchJson('/api/status/ingest');
      replace(place, el('h1', 'No spans yet. Send some:'), commands(receivers), el('p.soft', 'They appear here by themselves.'));
    }
  }

  #drawNotices() {
    replace(this.#notices, partialNotice(this.#newestLack, ...this.#panels.flatMap(({ lacks }) => lacks)));
  }

  /** @returns {Panel} */
  #runningPanel() {
    const place = el('div.two.unfinished');
    const load = unfinishedSpans(this.spans);
    return panel('jobs', place, async () => {
      const sections = await load(this.#searchable);
      refresh(place, ...sections.map(({ element }) => element));
      return sections.map(({ lack }) => lack);
    });
  }
}
