/**
 * A line chart. Dragging selects a window, a click an interval; with the keyboard, left and right move through the intervals and Enter chooses
 * one.
 */

import { between, go, read } from '../core/url_state.js';
import { el, replace, set, svg } from '../core/dom.js';
import { clock } from '../core/format.js';
import { drawing, plot, trackPointer } from './plot.js';

/** @typedef {{ name: string, points: (number | undefined)[], class?: string, colour?: string }} Line */
/** @typedef {{ ms: number, text: string, class?: string }} Mark A moment, such as that of a release */

/**
 * @param {string} label
 * @param {(value: number) => string} format
 * @param {(fromMs: number, toMs: number, value: number | undefined) => void} click with the value of the line next to the pointer
 * @param {(fromMs: number, toMs: number) => void} [drag] by default, shows that window
 * @returns {{ element: HTMLElement, show: (lines: Line[], ends: number[]) => void, mark: (marks: Mark[]) => void }}
 *   `ends`: Unix milliseconds at which the intervals end
 */
export function lineChart(label, format, click, drag = (from, to) => go({ ...read(), ...between(from, to) })) {
  /** @type {Line[]} */
  let lines = [];
  /** @type {number[]} */
  let ends = [];
  let [max, start, step, current] = [1, 0, 0, -1];

  /** @param {number} part */
  const timeAt = (part) => start + part * step * ends.length;
  /** @param {number} part */
  const indexAt = (part) => Math.min(ends.length - 1, Math.floor(part * ends.length));

  /** @param {number} index */
  function textOf(index) {
    current = index;
    const values = lines.map(
      ({ name, points }) => `${lines.length > 1 ? name : ''} ${points[index] === undefined ? '–' : format(points[index])}`,
    );
    const text = ends.length > 0 ? `${clock(ends[index] - step)} ${values.join(' ')}` : '';
    set(area, { 'aria-valuenow': index, 'aria-valuetext': text });
    return text;
  }

  /** @param {number} index The interval chosen with the keyboard */
  function point(index) {
    current = Math.min(ends.length - 1, Math.max(0, index));
    pointer.show([current / ends.length, 0], [(current + 1) / ends.length, 1]);
    pointer.tell(textOf(current));
  }

  /** @param {number} index @param {number} [height] */
  function choose(index, height = 1) {
    /** @param {number} value */
    const distance = (value) => Math.abs(value - height * max);
    const values = lines.flatMap(({ points }) => points[index] ?? []).sort((a, b) => distance(a) - distance(b));
    if (ends.length > 0) click(ends[index] - step, ends[index], values[0]);
  }

  const { element, area, draw } = plot({
    tabindex: 0,
    role: 'slider',
    'aria-label': label,
    'aria-valuenow': 0,
    onfocus: () => area.matches(':focus-visible') && point(current < 0 ? ends.length : current),
    onblur: () => pointer.leave(),
    onkeydown(event) {
      const to = { ArrowLeft: current - 1, ArrowRight: current + 1, Home: 0, End: ends.length }[event.key];
      if (to !== undefined) point(to);
      else if (event.key === 'Enter') choose(current);
      else return;
      event.preventDefault();
    },
  });
  const top = el('span.plot-top');
  const flags = el('div');
  area.append(top, flags);
  /** @type {Mark[]} */
  let marks = [];

  function drawMarks() {
    const drawn = marks.map(({ ms, text, class: name = '' }, at) => {
      const part = (ms - start) / (step * ends.length);
      const props = { title: `${text}, ${clock(ms)}`, style: { left: `${part * 100}%`, '--row': at % 4 } };
      return part >= 0 && part <= 1 && el(`div.moment.${name}.${part > 0.3 ? 'late' : ''}`, props, el('span.cut', text));
    });
    replace(flags, drawn);
  }
  const pointer = trackPointer(area, {
    say: ([x]) => textOf(indexAt(x)),
    drag: ([from], [to]) => drag(timeAt(from), timeAt(to)),
    click: ([x, y]) => choose(indexAt(x), 1 - y),
  });

  return {
    element,
    mark(all) {
      marks = all;
      drawMarks();
    },
    show(shown, at) {
      [lines, ends] = [shown, at];
      step = (ends[1] ?? 0) - (ends[0] ?? 0);
      start = (ends[0] ?? 0) - step;
      const most = highest(lines);
      max = most || 1;
      top.textContent = most > 0 ? format(most) : '';
      draw(
        lines.map((line) => lineOf(line, max)),
        start,
        ends.at(-1) ?? 0,
      );
      drawMarks();
      set(area, { 'aria-valuemax': Math.max(0, ends.length - 1) });
    },
  };
}

/** @param {Pick<Line, 'points'>[]} lines */
const highest = (lines) => Math.max(0, ...lines.flatMap(({ points }) => points.map((point) => point ?? 0)));

/**
 * Points in a box of 1000 by 100, each in the middle of its interval; gaps are not bridged, and an isolated point is a dot.
 * @param {(number | undefined)[]} points
 * @param {number} max
 * @returns {string}
 */
export function pathOf(points, max) {
  const parts = points.map((value, at) => {
    if (value === undefined) return '';
    const [x, y] = [((at + 0.5) / points.length) * 1000, 97 - (value / max) * 94].map((each) => Number(each.toFixed(1)));
    const isFirst = points[at - 1] === undefined;
    return `${isFirst ? 'M' : 'L'}${x} ${y}${isFirst && points[at + 1] === undefined ? 'h0' : ''}`;
  });
  return parts.join('');
}

/** @param {Line} line @param {number} max */
const lineOf = ({ points, class: name = '', colour = '' }, max) =>
  svg(`path.line.${name}`, { d: pathOf(points, max), style: { stroke: colour } });

/** A small curve without axes, for rows of tables. @param {(number | undefined)[]} points @param {string} [kind] class of the line */
export const sparkline = (points, kind) => el('div.spark', drawing(lineOf({ name: '', points, class: kind }, highest([{ points }]) || 1)));
