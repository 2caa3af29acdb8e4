/**
 * A plot over time: paths of SVG in a box of 1000 by 100, with a tooltip and drag selection.
 */

import { el, replace, set, svg } from '../core/dom.js';
import { clock } from '../core/format.js';
import { thinnedBeforeMs } from '../core/thinning.js';

/** @typedef {[x: number, y: number]} Place Parts of the width and of the height, from the upper left */

/**
 * @typedef {object} PlotEvents
 * @property {(at: Place, from?: Place) => string} [say] The tooltip for a point or a dragged range
 * @property {(from: Place, to: Place) => void} drag `from` is left of `to`
 * @property {(at: Place) => void} [click]
 */

/** A drag of fewer pixels counts as a click. */
const DRAG_MIN = 5;
/** @param {number} part */
const clamped = (part) => Math.min(1, Math.max(0, part));

/** @param {number} a @param {number} b */
export const ordered = (a, b) => (a < b ? [a, b] : [b, a]);

/**
 * Follows the pointer over an element.
 * @param {HTMLElement} element
 * @param {PlotEvents} on
 * @param {boolean} [isWhole] The selection is as high as the element
 */
export function trackPointer(element, { say, drag, click }, isWhole = true) {
  const mark = el('div.mark-area', { hidden: true });
  const said = el('div.said', { hidden: true });
  element.append(mark, said);
  /** @type {Place | undefined} */
  let pressed;

  /** @param {MouseEvent} one */
  const at = ({ clientX, clientY }) => {
    const { left, top, width, height } = element.getBoundingClientRect();
    return /** @type {Place} */ ([clamped((clientX - left) / width), clamped((clientY - top) / height)]);
  };

  /** @param {Place} from @param {Place} to */
  function show(from, to) {
    const [top, bottom] = isWhole ? [0, 1] : ordered(from[1], to[1]);
    const [first, last] = ordered(from[0], to[0]);
    const [left, y, width, height] = [first, top, last - first, bottom - top].map((part) => `${part * 100}%`);
    set(mark, { hidden: false, style: { left, top: y, width, height } });
  }

  /** @param {string} [text] */
  function tell(text = '') {
    said.textContent = text;
    said.hidden = !text;
  }

  function leave() {
    if (pressed) return;
    mark.hidden = true;
    tell();
  }

  set(element, {
    onpointerdown(event) {
      if (event.button !== 0) return;
      pressed = at(event);
      element.setPointerCapture(event.pointerId);
    },
    onpointermove(event) {
      if (pressed) show(pressed, at(event));
      tell(say?.(at(event), pressed));
    },
    onpointerup(event) {
      if (!pressed) return;
      const ends = [pressed, at(event)].sort((a, b) => a[0] - b[0]);
      const { clientWidth: width, clientHeight: height } = element;
      pressed = undefined;
      leave();
      if (Math.hypot((ends[1][0] - ends[0][0]) * width, (ends[1][1] - ends[0][1]) * height) >= DRAG_MIN) drag(ends[0], ends[1]);
      else click?.(at(event));
    },
    onpointercancel() {
      pressed = undefined;
      leave();
    },
    onpointerleave: leave,
  });
  return { show, tell, leave };
}

/** Paths in a box of 1000 by 100 that fills its parent. @param {...Node} paths */
export const drawing = (...paths) => svg('svg', { viewBox: '0 0 1000 100', preserveAspectRatio: 'none', 'aria-hidden': true }, paths);

/** A plot with times below it. @param {import('../core/dom.js').Props} props of the interactive area */
export function plot(props) {
  const paths = drawing();
  const area = el('div.plot', props, paths);
  const axis = el('div.plot-axis', { 'aria-hidden': true });
  return {
    element: el('div', area, axis),
    area,
    /** @param {Node[]} drawn @param {number} fromMs @param {number} toMs */
    draw(drawn, fromMs, toMs) {
      const thinned = toMs > fromMs ? clamped((thinnedBeforeMs - fromMs) / (toMs - fromMs)) : 0;
      replace(paths, thinned > 0 && svg('rect.thinned', { width: thinned * 1000, height: 100 }), drawn);
      replace(axis, toMs > 1 && [fromMs, toMs].map((ms) => el('span', clock(ms).replace(/:00$/, ''))));
    },
  };
}
