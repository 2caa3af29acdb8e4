/**
 * A canvas that fills its parent, matches the device pixel ratio, and is repainted when its size or the theme changes.
 */

import { el } from '../core/dom.js';

/**
 * @param {(context: CanvasRenderingContext2D, width: number, height: number, colour: (css: string) => string) => void} draw Gets an empty
 *   canvas, in CSS pixels. `colour` resolves a CSS colour: a canvas knows neither variables nor `light-dark`.
 */
export function canvasFor(draw) {
  // The style sheet gives it a transition that begins and ends with each change of the theme.
  const canvas = el('canvas', { ontransitionend: soon });
  let isAsked = false;

  function now() {
    isAsked = false;
    const context = canvas.getContext('2d');
    const { clientWidth: width, clientHeight: height } = canvas;
    if (!context || width === 0 || height === 0) return;
    canvas.width = Math.round(width * devicePixelRatio);
    canvas.height = Math.round(height * devicePixelRatio);
    context.scale(devicePixelRatio, devicePixelRatio);
    /** @type {Map<string, string>} */
    const colours = new Map();
    draw(context, width, height, (css) => {
      if (!colours.has(css)) {
        canvas.style.color = css;
        colours.set(css, getComputedStyle(canvas).color);
      }
      return colours.get(css) ?? css;
    });
  }

  /** Schedules one repaint for the next frame; repeated calls are coalesced. */
  function soon() {
    if (!isAsked) requestAnimationFrame(now);
    isAsked = true;
  }

  const resized = new ResizeObserver(soon);
  resized.observe(canvas);
  return { canvas, soon, close: () => resized.disconnect() };
}
