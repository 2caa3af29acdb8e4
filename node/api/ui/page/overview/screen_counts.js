/** The counts by service that all panels of home or of a service's page share, and the range that they cover. */

/** @import { Scope } from '../components/scan_panel.js' */
import { refresh } from '../components/tables.js';
import { pause, rethrowAbort } from '../core/api_client.js';
import { loadServices } from '../core/counts.js';
import { el } from '../core/dom.js';
import { clock } from '../core/format.js';
import { settings } from '../core/settings.js';
import { thinningNote } from '../core/thinning.js';
import { edges, href, windowOf } from '../core/url_state.js';

/** The counts have the node to themselves for this time at most. */
const HEAD_START_MS = 500;
/** Blocks list the longest trace of each row group. Up to this many requests, that makes the search for the longest quick. */
const RANKED_REQUESTS_MAX = 50_000_000;

/**
 * The scope of a search for the longest traces. The statistics of blocks do not hold under a view.
 * @param {Scope} scope @param {boolean} hasView @returns {Scope}
 */
export function forLongestTraces(scope, hasView) {
  const isQuick = !hasView && (scope.counts?.all?.count ?? Infinity) <= RANKED_REQUESTS_MAX;
  return isQuick ? { ...scope, selected: 0 } : scope;
}

export class ScreenCounts {
  /** Says which part of the window the counts cover. */
  note = el('p.soft.range');
  /** Whether the window has too many spans to scan them all. Counts that are late suggest that. */
  isBusy = true;
  /** @type {ReturnType<typeof loadServices> | undefined} */
  #round;
  #isLoading = false;

  /** @param {import('../core/url_state.js').State} state */
  constructor(state) {
    this.state = state;
    /** Only the default window is shortened to the time that has requests. */
    this.mayFit = !state.since && !state.start;
  }

  /** Begins a round, or joins the one that is under way. */
  async load() {
    if (!this.#round || !this.#isLoading) this.#round = this.#fetch();
    return (await this.#round).counts;
  }

  async #fetch() {
    const whole = windowOf(this.state);
    this.#isLoading = true;
    const found = await loadServices(whole, this.state, this.mayFit).finally(() => (this.#isLoading = false));
    this.isBusy = !!found.counts.quickScan;
    const toWhole = el('a', { href: href({ ...this.state, since: '1h' }) }, 'Whole hour');
    const fitted = [`Since ${clock(edges(found.range)[0])}, the first request of this hour. `, toWhole];
    refresh(this.note, found.range === whole ? thinningNote(whole) || null : fitted);
    return found;
  }

  /** The latest round; nothing if it has failed, which its own panel says. */
  latest = async () => (await this.#round?.catch(rethrowAbort)) || undefined;

  async headStart() {
    await Promise.race([this.latest(), pause(HEAD_START_MS)]);
    await pause(0);
  }

  range = async () => (this.mayFit && (await this.latest())?.range) || windowOf(this.state);

  /** For a scan of the screen's spans. @returns {Promise<Scope>} */
  scope = async () => {
    const counts = (await this.latest())?.counts;
    const selected = this.state.service === undefined ? Infinity : (counts?.all?.count ?? Infinity);
    return { whole: await this.range(), counts, selected };
  };

  longestScope = async () => forLongestTraces(await this.scope(), settings.view.length > 0);

  /** For a scan of its failures. @returns {Promise<Scope>} */
  failureScope = async () => {
    const scope = await this.scope();
    return { ...scope, selected: scope.counts?.all?.failed ?? Infinity, points: scope.counts?.all?.failures };
  };
}
