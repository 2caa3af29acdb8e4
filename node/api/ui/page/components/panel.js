/** A part of a screen that loads by itself: its wait and its failure show in its own place, and hold up no other part. */

import { el, replace } from '../core/dom.js';
import { attempt, errorView } from './error_view.js';

/** @typedef {(done: number, all: number, text?: string) => void} OnProgress `text` replaces the two numbers */

/**
 * Runs `load`. From its first second on, `place` shows the time so far, and a bar if `load` reports its steps. A bar without steps
 * would be animated, which takes a tenth of a browser's time while a screen loads.
 * @template T
 * @param {HTMLElement} place
 * @param {(onProgress: OnProgress) => Promise<T>} load
 */
export async function withProgress(place, load) {
  const bar = el('progress', { 'aria-label': 'Loading' });
  const text = el('span');
  const shown = el('span.progress', text);
  const beganMs = Date.now();
  let steps = 'Loading, ';
  const timer = setInterval(() => {
    text.textContent = `${steps}${Math.round((Date.now() - beganMs) / 1000)} s`;
    if (!shown.parentNode) place.prepend(shown);
  }, 1000);
  try {
    return await load((value, max, done = `${value} of ${max}`) => {
      shown.prepend(Object.assign(bar, { max, value }));
      steps = `${done}, `;
    });
  } finally {
    clearInterval(timer);
    shown.remove();
  }
}

/** Shows how far the scan of a preview has come. @param {OnProgress} onProgress @param {number} percent */
export const showScanned = (onProgress, percent) => onProgress(percent, 100, `${percent} % scanned`);

/** The screen asks for a credential once, and not in each panel. @type {typeof errorView} */
const explain = (error, again) =>
  /** @type {import('../core/api_client.js').ApiError} */ (error).wants ? el('p.soft', 'Not loaded.') : errorView(error, again);

/**
 * @param {string} name Its class
 * @param {import('../core/dom.js').Child} content
 * @param {(onProgress: OnProgress) => Promise<string[]>} load Fills the content, and returns the reasons why it is partial
 */
export function panel(name, content, load) {
  const problem = el('div');
  const self = {
    element: el(`section.part.${name}`, content, problem),
    /** @type {string[]} */
    lacks: [],
    /** The end of the last load, plus the time that it took. */
    restedAtMs: 0,
    /** Called after each load. */
    onLoad() {},
    /** Never rejects. A load that is under way is joined, so that a slow panel does not pile up queries. */
    load: () => attempt(problem, () => (running ??= run().finally(() => (running = undefined))), explain),
  };
  /** @type {Promise<void> | undefined} */
  let running;
  async function run() {
    const beganMs = Date.now();
    self.lacks = await withProgress(self.element, load).finally(() => (self.restedAtMs = 2 * Date.now() - beganMs));
    replace(problem);
    self.onLoad();
  }
  return self;
}

/** @typedef {ReturnType<typeof panel>} Panel */
