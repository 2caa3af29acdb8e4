/** Decides when a live screen refreshes, and which of its panels are due. A panel rests as long as it has loaded, so that an open page does not keep the node busy. */

/** @import { Panel } from '../components/panel.js' */
/** @import { Window } from '../core/url_state.js' */
import { pause } from '../core/api_client.js';

const REFRESH_MS = 10_000;
/** Longer windows refresh this many times per length: they cost more and change less. */
const REFRESHES_PER_WINDOW = 1440;
/** Poll interval while the tab is hidden or the window is empty. */
export const WAIT_MS = 2000;

/** @param {Window} window */
export const refreshMsOf = ({ seconds }) => Math.max(REFRESH_MS, (seconds * 1000) / REFRESHES_PER_WINDOW);

/** Waits for this time, and then until the tab is visible. @param {number} ms */
export async function untilNextRound(ms) {
  await pause(ms);
  while (document.hidden) await pause(WAIT_MS);
}

/** Panels that are refreshed together, at most once in an interval. */
export class PanelGroup {
  loadedAtMs = -Infinity;

  /** @param {Panel[]} panels @param {() => number} intervalMs */
  constructor(panels, intervalMs = () => 0) {
    this.panels = panels;
    this.intervalMs = intervalMs;
  }

  async loadDue() {
    if (Date.now() - this.loadedAtMs < this.intervalMs()) return;
    this.loadedAtMs = Date.now();
    await Promise.all(this.panels.filter(({ restedAtMs }) => restedAtMs <= Date.now()).map((panel) => panel.load()));
  }

  makeDue() {
    this.loadedAtMs = -Infinity;
    for (const panel of this.panels) panel.restedAtMs = 0;
  }
}
