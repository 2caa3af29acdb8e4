/**
 * A plot over time: paths of SVG in a box of 1000 by 100, with axes, a grid, a tooltip and drag selection.
 *
 * Invariants: each axis has one `Scale`, which both drawing and pointing use. A drag zooms the time of every plot, and stays on the screen.
 */

import { el, replace, set, svg } from '../core/dom.js';
import { maxOf } from '../core/lists.js';
import { thinnedBeforeMs } from '../core/thinning.js';
import { between, go, read } from '../core/url_state.js';
import { timeTicks } from './ticks.js';

/** @typedef {[x: number, y: number]} Place Parts of the width and of the height, from the upper left */

/**
 * @typedef {object} PlotEvents
 * @property {(at: Place, selected?: [from: Place, to: Place]) => import('../core/dom.js').Child} [say] The tooltip for a point or a dragged range
 * @property {(from: Place, to: Place) => void} drag The upper left and the lower right corner
 * @property {(at: Place) => void} [click]
 */

/** @typedef {{ partOf: (value: number) => number, valueAt: (part: number) => number }} Scale Maps values to parts of the width or height, and back */

/** A drag of fewer pixels counts as a click. */
const DRAG_MIN = 5;
/** No hand drags exactly level, so a drag selects values only if it is this many pixels high. */
const TALL_MIN = 24;
/** The room for one label of the time axis, and the width that a plot is taken to have before it is on the page. */
const LABEL_PX = 64;
const NARROW_PX = 320;
/** @param {number} part */
const clamped = (part) => Math.min(1, Math.max(0, part));

/** @param {number} a @param {number} b */
export const ordered = (a, b) => (a < b ? [a, b] : [b, a]);

/** @param {[number, number]} values @param {[number, number]} [parts] The places of these two values @returns {Scale} */
export const linearScale = ([first, last], [from, to] = [0, 1]) => ({
  partOf: (value) => from + ((value - first) / (last - first)) * (to - from),
  valueAt: (part) => first + ((part - from) / (to - from)) * (last - first),
});

/** A vertical scale with `low` at the bottom, where smaller values lie too. @param {number} low @param {number} high @returns {Scale} */
export function logScale(low, high) {
  const { partOf, valueAt } = linearScale([Math.log(low), Math.log(high)], [1, 0]);
  return { partOf: (value) => partOf(Math.log(Math.max(value, low))), valueAt: (part) => Math.exp(valueAt(part)) };
}

/** Shows the same screen for a dragged time. @param {number} fromMs @param {number} toMs @param {import('../core/url_state.js').Changes} [changes] */
export const zoomTo = (fromMs, toMs, changes) => go({ ...read(), ...between(fromMs, toMs), ...changes });

/**
 * Follows the pointer over an element.
 * @param {HTMLElement} element
 * @param {PlotEvents} on
 * @param {boolean} [isWhole] The selection is always as high as the element. Otherwise only a level one is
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

  /** The corners of what a drag selects; nothing for a click. @param {Place} from @param {Place} to @returns {[Place, Place] | undefined} */
  function selection(from, to) {
    const isWide = Math.abs(to[0] - from[0]) * element.clientWidth >= DRAG_MIN;
    const isTall = !isWhole && Math.abs(to[1] - from[1]) * element.clientHeight >= TALL_MIN;
    const [left, right] = isWide ? ordered(from[0], to[0]) : [0, 1];
    const [top, bottom] = isTall ? ordered(from[1], to[1]) : [0, 1];
    return isWide || isTall ? [[left, top], [right, bottom]] : undefined;
  }

  /** @param {Place} from @param {Place} to */
  function show(from, to) {
    const [top, bottom] = isWhole ? [0, 1] : ordered(from[1], to[1]);
    const [first, last] = ordered(from[0], to[0]);
    const [left, y, width, height] = [first, top, last - first, bottom - top].map((part) => `${part * 100}%`);
    set(mark, { hidden: false, style: { left, top: y, width, height } });
  }

  /** The tooltip stands beside `x`, on the side with more room. @param {import('../core/dom.js').Child} [content] @param {number} [x] */
  function tell(content, x = 0) {
    replace(set(said, { hidden: !content, style: { left: `${x * 100}%`, translate: x > 0.5 ? 'calc(-100% - 12px)' : '12px' } }), content);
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
      const selected = pressed && selection(pressed, at(event));
      if (selected) show(...selected);
      else if (say && isWhole) show(at(event), at(event));
      else mark.hidden = true;
      tell(say?.(at(event), selected), at(event)[0]);
    },
    onpointerup(event) {
      if (!pressed) return;
      const [place, selected] = [pressed, selection(pressed, at(event))];
      pressed = undefined;
      leave();
      if (selected) drag(...selected);
      else click?.(place);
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

/** @param {import('../core/dom.js').Props} props of the interactive area */
export function plot(props) {
  const paths = drawing();
  const scale = el('div.scale', { 'aria-hidden': true });
  const area = el('div.plot', props, paths, scale);
  const axis = el('div.plot-axis', { 'aria-hidden': true });
  const element = el('div.chart', area, axis);
  return {
    element,
    area,
    /** @param {Node[]} drawn @param {number} fromMs @param {number} toMs @param {import('./ticks.js').Tick[]} values */
    draw(drawn, fromMs, toMs, values) {
      const thinned = toMs > fromMs ? clamped((thinnedBeforeMs - fromMs) / (toMs - fromMs)) : 0;
      const times = timeTicks(fromMs, toMs, Math.min(12, (area.clientWidth || NARROW_PX) / LABEL_PX));
      const grid = [...times.map(({ at }) => `M${at * 1000} 0V100`), ...values.map(({ at }) => `M0 ${at * 100}H1000`)];
      replace(paths, svg('path.grid', { d: grid.join('') }), thinned > 0 && svg('rect.thinned', { width: thinned * 1000, height: 100 }), drawn);
      replace(axis, ...times.map(({ at, text }) => el('span', { style: { left: `${at * 100}%` } }, text)));
      replace(scale, ...values.map(({ at, text }) => el('span', { style: { top: `${at * 100}%` } }, text)));
      set(element, { style: { '--label-chars': maxOf([4, ...values.map(({ text }) => text.length)]) } });
    },
  };
}
