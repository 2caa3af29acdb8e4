/** The counts by service of a live screen, and the range that they give its other panels. */

import { refresh } from '../components/tables.js';
import { rethrowAbort } from '../core/api_client.js';
import { loadServices } from '../core/counts.js';
import { el } from '../core/dom.js';
import { clock } from '../core/format.js';
import { thinningNote } from '../core/thinning.js';
import { edges, href, windowOf } from '../core/url_state.js';

export class ScreenCounts {
  /** Says which part of the window the counts cover. */
  note = el('p.soft.range');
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
    const toWhole = el('a', { href: href({ ...this.state, since: '1h' }) }, 'Whole hour');
    const fitted = [`Since ${clock(edges(found.range)[0])}, the first request of this hour. `, toWhole];
    refresh(this.note, found.range === whole ? thinningNote(whole) || null : fitted);
    return found;
  }

  /** The range of the latest round. If that has failed, which its own panel says, the whole window. */
  range = async () => (this.mayFit && (await this.#round?.catch(rethrowAbort))?.range) || windowOf(this.state);
}
