/** Loads and refreshes a screen that has a single answer. */

import { attempt, partialNotice } from '../components/error_view.js';
import { withProgress } from '../components/panel.js';
import { el, replace } from '../core/dom.js';
import { windowOf } from '../core/url_state.js';
import { refreshMsOf, untilNextRound } from '../overview/schedule.js';

/**
 * Returns the places of its failure and of its notice.
 * @param {import('../core/url_state.js').State} state
 * @param {HTMLElement} content
 * @param {(window: import('../core/url_state.js').Window) => Promise<string>} load Fills the content, and returns why it is partial
 */
export function keepLoaded(state, content, load) {
  const problems = el('div.problems');
  const notices = el('div.notices');
  content.ariaBusy = 'true';
  attempt(problems, async () => {
    for (;;) {
      const window = windowOf(state);
      replace(notices, partialNotice(await withProgress(content, () => load(window))));
      replace(problems);
      content.ariaBusy = 'false';
      if (!window.isLive) return;
      await untilNextRound(refreshMsOf(window));
    }
  });
  return [problems, notices];
}
