/** The counts by service of a live screen, and the scope that they give its other panels. */

/** @import { Scope } from '../core/scope.js' */
import { rethrowAbort } from '../core/api_client.js';
import { loadServices } from '../core/counts.js';
import { el, replace } from '../core/dom.js';
import { clock } from '../core/format.js';
import { edges } from '../core/url_state.js';

export class ScreenCounts {
  /** Says which time the counts cover. */
  note = el('p.soft.range');
  #fitted = el('span');
  /** @type {ReturnType<typeof loadServices> | undefined} */
  #round;
  #isLoading = false;

  /** @param {Scope} whole */
  constructor(whole) {
    this.whole = whole;
    /** Only the default window is shortened to the time that has requests. */
    this.mayFit = !whole.state.since && !whole.state.start;
  }

  /** Begins a round, or joins the one that is under way. */
  async load() {
    if (!this.#round || !this.#isLoading) this.#round = this.#fetch();
    return (await this.#round).counts;
  }

  async #fetch() {
    const { state } = this.whole;
    const ofService = this.whole.narrowed({ operation: undefined });
    this.#isLoading = true;
    const found = await loadServices(ofService, this.mayFit).finally(() => (this.#isLoading = false));
    const toWhole = el('a', { href: ofService.link({ ...state, since: '1h' }) }, 'Whole hour');
    const fitted = [`Since ${clock(edges(found.asked.window)[0])}, the first request of this hour. `, toWhole];
    replace(this.#fitted, found.asked !== ofService && fitted);
    this.drawNote();
    return found;
  }

  /** Each panel may have counted another range. */
  drawNote() {
    replace(this.note, this.#fitted.hasChildNodes() ? this.#fitted : this.whole.note || null);
  }

  /** The scope of the latest round. If that has failed, which its own panel says, the whole one. */
  scope = async () => {
    const fitted = this.mayFit && (await this.#round?.catch(rethrowAbort))?.asked.fixed;
    return fitted ? this.whole.during(fitted) : this.whole;
  };
}
