/** Decides which panels of a live screen are due. A panel rests as long as it has loaded. */

/** @import { Panel } from '../components/panel.js' */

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
