/**
 * The frame of home and of the pages of services and endpoints: the empty state, the refresh of a window that ends now, and the lists of
 * traces that all of them have.
 *
 * Each round searches the newest traces, which also tells whether the reader is signed in and the window has spans. The panels load
 * beside that search, and nothing waits for them.
 */

/** @import { Panel } from '../components/panel.js' */
import { commands, nearest, nothingIn } from '../components/empty_state.js';
import { partialNotice } from '../components/error_view.js';
import { panel, withProgress } from '../components/panel.js';
import { COSTLY_MS, keepFresh, refreshMsOf, WAIT_MS } from '../components/refresh.js';
import { fetchJson } from '../core/api_client.js';
import { el, replace } from '../core/dom.js';
import { loadSettings, settings } from '../core/settings.js';
import { allowed } from '../core/time_range.js';
import { unfinishedSpans } from './running_now.js';
import { PanelGroup } from './schedule.js';
import { ScreenCounts } from './screen_counts.js';
import { listItems, newestTraces, slowestPanel } from './trace_lists.js';

export class LiveScreen {
  #problems = el('div.problems');
  #notices = el('div.notices');
  #emptyState = el('div.nothing');
  #content = el('div.overview', { 'aria-busy': true });
  #newestList = el('ol.traces');
  #newest = el('section.part', el('h2', 'Newest traces'), this.#newestList);
  #newestLack = '';
  /** @type {PanelGroup[]} */
  #groups = [];
  #running;
  #unfinished;

  /**
   * @param {HTMLElement} root
   * @param {import('../core/scope.js').Scope} scope
   * @param {import('../start.js').Context} context
   */
  constructor(root, scope, context) {
    this.root = root;
    this.scope = scope;
    this.context = context;
    this.spans = scope.spans;
    this.counts = new ScreenCounts(scope);
    this.#running = this.#runningPanel();
    this.#unfinished = el('div.contents', this.#running.element);
  }

  get #window() {
    return this.scope.window;
  }

  get #searchable() {
    return allowed(allowed(this.#window), 'search');
  }

  get #panels() {
    return [...this.#groups.flatMap(({ panels }) => panels), this.#running];
  }

  /**
   * @param {import('../core/dom.js').Child} layout Stands above the lists of traces
   * @param {object} panels
   * @param {Panel[]} panels.counted Those that show stored counts; the first loads `counts`
   * @param {Panel[]} [panels.urgent] Those that each round refreshes, also in a long window
   * @param {Panel[]} [panels.costly] Those that scan, and rarely change
   */
  start(layout, { counted, urgent = [], costly = [] }) {
    const slowest = slowestPanel(this.scope);
    this.#groups = [
      new PanelGroup([...counted, slowest], () => refreshMsOf(this.#window)),
      new PanelGroup(urgent),
      new PanelGroup(costly, () => refreshMsOf(this.#window, COSTLY_MS)),
    ];
    for (const one of this.#panels) one.onLoad = () => this.#drawNotices();
    replace(this.#content, layout, this.#unfinished, el('div.two', this.#newest, slowest.element));
    replace(this.root, this.#problems, this.#notices, this.#emptyState, this.counts.note, this.#content);
    keepFresh(this.#problems, async (isResumed) => {
      if (isResumed) this.#makeAllDue();
      await this.#round();
      if (!this.#window.isLive) return undefined;
      this.#running.load();
      return this.#content.hidden ? WAIT_MS : refreshMsOf(this.#searchable);
    });
  }

  async #round() {
    const wasEmpty = this.#content.hidden;
    if (!wasEmpty) this.#loadDue();
    const { entries, lack } = await withProgress(this.#newest, () => newestTraces(this.spans, this.#searchable));
    if (entries.length > 0 || (await this.#hasOlderSpans())) {
      this.#showContent();
      replace(this.#newestList, listItems(entries));
      if (wasEmpty) this.#loadDue();
    } else {
      this.#hideContent();
      await this.#drawEmptyState();
    }
    this.#newestLack = lack;
    this.#drawNotices();
  }

  async #loadDue() {
    await Promise.all(this.#groups.map((group) => group.loadDue()));
    this.#content.ariaBusy = 'false';
  }

  #makeAllDue() {
    for (const group of this.#groups) group.makeDue();
  }

  /** Whether a long window has spans before its searchable part. */
  async #hasOlderSpans() {
    return this.#searchable.seconds < this.#window.seconds && (await this.counts.load()).rows.length > 0;
  }

  #showContent() {
    if (!this.#content.hidden) return;
    this.#content.hidden = false;
    this.#content.ariaBusy = 'true';
    this.#unfinished.append(this.#running.element);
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
    const isNarrowed = this.scope.state.env || this.scope.only.service !== undefined;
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
    if (!this.#content.hidden) this.counts.drawNote();
    replace(this.#notices, partialNotice(this.#newestLack, ...this.#panels.flatMap(({ lacks }) => lacks)));
  }

  /** @returns {Panel} */
  #runningPanel() {
    const place = el('div.two.unfinished');
    const load = unfinishedSpans(this.spans);
    return panel('jobs', place, async () => {
      const sections = await load(this.#searchable);
      replace(place, ...sections.map(({ element }) => element));
      return sections.map(({ lack }) => lack);
    });
  }
}
