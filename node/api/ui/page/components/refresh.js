/** The loop that refreshes every screen. `core/reading.js` keeps the reader's place in what it redraws. */

/** @import { Window } from '../core/url_state.js' */
import { pause } from '../core/api_client.js';
import { el, replace } from '../core/dom.js';
import { attempt, errorView, partialNotice } from './error_view.js';
import { withProgress } from './panel.js';

export const REFRESH_MS = 10_000;
/** The interval of a part that scans spans. */
export const COSTLY_MS = 120_000;
/** The interval while the tab is hidden, or a screen waits for its first spans. */
export const WAIT_MS = 2000;
/** Longer windows refresh this many times per length: they cost more and change less. */
const REFRESHES_PER_WINDOW = 1440;

/** @param {Window} window @param {number} [leastMs] */
export const refreshMsOf = ({ seconds }, leastMs = REFRESH_MS) => Math.max(leastMs, (seconds * 1000) / REFRESHES_PER_WINDOW);

/** The wait after a round; none for a window that has ended. @param {Window} window @param {number} [leastMs] */
export const nextRoundMs = (window, leastMs) => (window.isLive ? refreshMsOf(window, leastMs) : undefined);

/**
 * Runs rounds while the tab is visible, until the screen is left. A failure shows in `problems` until a round has succeeded. The loop
 * rests at least as long as a round has taken, so that an open page does not keep the node busy.
 * @param {Element} problems
 * @param {(isResumed: boolean) => Promise<number | undefined>} round Returns the wait before the next one. `isResumed`: it is the first, or follows a failure
 * @param {typeof errorView} [explain]
 */
export function keepFresh(problems, round, explain = errorView) {
  async function run() {
    for (let isResumed = true; ; isResumed = false) {
      const beganMs = Date.now();
      const waitMs = await round(isResumed);
      replace(problems);
      if (waitMs === undefined) return;
      await pause(Math.max(waitMs, Date.now() - beganMs));
      while (document.hidden) await pause(WAIT_MS);
    }
  }
  return attempt(problems, run, explain);
}

/**
 * Refreshes a screen that has a single answer. Returns the places of its failure and of its notice.
 * @param {import('../core/scope.js').Scope} scope
 * @param {HTMLElement} content
 * @param {(onProgress: import('./panel.js').OnProgress) => Promise<string[]>} load Fills the content, and returns why it is partial
 * @param {{ leastMs?: number, explain?: typeof errorView }} [options]
 */
export function keepLoaded(scope, content, load, { leastMs, explain } = {}) {
  const problems = el('div.problems');
  const notices = el('div.notices');
  content.ariaBusy = 'true';
  const round = async () => {
    replace(notices, partialNotice(...(await withProgress(content, load))));
    content.ariaBusy = 'false';
    return nextRoundMs(scope.window, leastMs);
  };
  keepFresh(problems, round, explain);
  return [problems, notices];
}
