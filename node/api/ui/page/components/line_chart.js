/**
 * The line chart of all screens. Its legend shows one line alone, or all again. Dragging selects a window, a click an interval;
 * with the keyboard, left and right move through the intervals and Enter chooses one.
 */

import { between, go, read } from '../core/url_state.js';
import { button, el, replace, set, svg } from '../core/dom.js';
import { clock, size } from '../core/format.js';
import { maxOf, minOf } from '../core/lists.js';
import { drawing, plot, trackPointer } from './plot.js';
import { roundValues } from './ticks.js';

/** @typedef {{ name: string, points: (number | undefined)[], class?: string, colour?: string }} Line */
/** @typedef {{ ms: number, text: string, class?: string }} Mark A moment, such as that of a release */

const TOOLTIP_LINES_MAX = 10;
/** The label of a mark stands after it, in the time that it describes. Beyond this part of the width it stands before it, and points. */
const ROOM_FOR_MARK = 0.88;

/**
 * @param {string} label
 * @param {(value: number) => string} format
 * @param {(fromMs: number, toMs: number, value: number | undefined, line?: Line) => void} click with the line next to the pointer, and its value
 * @param {(fromMs: number, toMs: number) => void} [drag] by default, shows that window
 * @returns {{ element: HTMLElement, show: (lines: Line[], ends: number[]) => void, mark: (marks: Mark[]) => void }}
 *   `ends`: Unix milliseconds at which the intervals end
 */
export function lineChart(label, format, click, drag = (from, to) => go({ ...read(), ...between(from, to) })) {
  /** @type {Line[]} */
  let lines = [];
  /** @type {number[]} */
  let ends = [];
  let range = { min: 0, max: 1 };
  let start = 0;
  let step = 0;
  let current = -1;
  /** The name of the line that is shown alone. @type {string | undefined} */
  let alone;
  const visible = () => lines.filter(({ name }) => name === (alone ?? name));

  /** @param {number} part */
  const timeAt = (part) => start + part * step * ends.length;
  /** @param {number} part */
  const indexAt = (part) => Math.min(ends.length - 1, Math.floor(part * ends.length));

  /** @param {number} index */
  function tooltipOf(index) {
    current = index;
    if (ends.length === 0) return undefined;
    const highest = visible().toSorted((a, b) => (b.points[index] ?? 0) - (a.points[index] ?? 0));
    const rows = highest.slice(0, TOOLTIP_LINES_MAX).map((line) => {
      const value = line.points[index];
      return el('p', swatch(line), el('span.cut', `${line.name} `), el('b', value === undefined ? '–' : format(value)));
    });
    const content = [el('time', clock(ends[index] - step)), ...rows];
    set(area, { 'aria-valuenow': index, 'aria-valuetext': content.map(({ textContent }) => textContent).join(' ') });
    return content;
  }

  /** @param {number} index The interval chosen with the keyboard */
  function point(index) {
    current = Math.min(ends.length - 1, Math.max(0, index));
    pointer.show([current / ends.length, 0], [(current + 1) / ends.length, 1]);
    pointer.tell(tooltipOf(current), (current + 0.5) / ends.length);
  }

  /** @param {number} index @param {number} [height] */
  function choose(index, height = 1) {
    /** @param {Line} line */
    const distance = ({ points }) => Math.abs(Number(points[index]) - range.min - height * (range.max - range.min));
    const [nearest] = visible().filter(({ points }) => points[index] !== undefined).sort((a, b) => distance(a) - distance(b));
    if (ends.length > 0) click(ends[index] - step, ends[index], nearest?.points[index], nearest);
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
  const legend = el('div.legend');
  const flags = el('div');
  area.append(flags);
  element.append(legend);
  /** @type {Mark[]} */
  let marks = [];

  function drawMarks() {
    const drawn = marks.map(({ ms, text, class: name = '' }, at) => {
      const part = (ms - start) / (step * ends.length);
      const props = { style: { left: `${part * 100}%`, width: `${(1 - part) * 100}%`, '--row': at % 4 } };
      const hasRoom = part <= ROOM_FOR_MARK;
      return part >= 0 && part <= 1 && el(`div.moment.${name}.${hasRoom ? '' : 'late'}`, props, el('span.cut', { title: `${text}, ${clock(ms)}` }, hasRoom ? text : `${text} →`));
    });
    replace(flags, drawn);
  }

  /** @param {string} name */
  function toggle(name) {
    alone = alone === name ? undefined : name;
    drawLines();
  }

  function drawLines() {
    const points = visible().flatMap((line) => line.points.filter(Number.isFinite).map(Number));
    const values = roundValues(minOf(points), maxOf(points), format === size ? 1024 : 1000);
    range = { min: values[0], max: values[values.length - 1] };
    const ticks = values.map((value) => ({ at: heightOf(value, range) / 100, text: format(value) }));
    draw(visible().flatMap((line) => [lineOf(line, range), ...dotsOf(line, range)]), start, timeAt(1), ticks);
    const named = lines.filter(({ name }) => name);
    replace(legend, named.map((line) => button([swatch(line), el('span.cut', line.name)], () => toggle(line.name), { 'aria-pressed': alone === line.name })));
  }

  const pointer = trackPointer(area, {
    say: ([x]) => tooltipOf(indexAt(x)),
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
      lines = shown;
      ends = at;
      step = (ends[1] ?? 0) - (ends[0] ?? 0);
      start = (ends[0] ?? 0) - step;
      if (visible().length === 0) alone = undefined;
      drawLines();
      drawMarks();
      set(area, { 'aria-valuemax': Math.max(0, ends.length - 1) });
    },
  };
}

/** @typedef {{ min: number, max: number }} Range */

/** From the top of a box of 100, with room for the line's width. @param {number} value @param {Range} range */
const heightOf = (value, { min, max }) => 97 - ((value - min) / (max - min)) * 94;

/** @param {Line} line */
const swatch = ({ class: name = '', colour = '' }) => el(`span.swatch.${name}`, { style: { color: colour } });

/**
 * Points in a box of 1000 by 100, each in the middle of its interval; gaps are not bridged, and an isolated point is a dot.
 * @param {(number | undefined)[]} points
 * @param {Range} range
 * @returns {string}
 */
export function pathOf(points, range) {
  const parts = points.map((value, at) => {
    if (value === undefined) return '';
    const [x, y] = [((at + 0.5) / points.length) * 1000, heightOf(value, range)].map((each) => Number(each.toFixed(1)));
    const isFirst = points[at - 1] === undefined;
    return `${isFirst ? 'M' : 'L'}${x} ${y}${isFirst && points[at + 1] === undefined ? 'h0' : ''}`;
  });
  return parts.join('');
}

/** @param {Line} line @param {Range} range */
const lineOf = ({ points, class: name = '', colour = '' }, range) =>
  svg(`path.line.${name}`, { d: pathOf(points, range), style: { stroke: colour } });

/** The points without a neighbour, which a line of its own width would hardly show. @param {Line} line @param {Range} range */
function dotsOf({ points, class: name = '', colour = '' }, range) {
  const dots = pathOf(points, range).match(/M[^ML]*h0/g);
  return dots ? [svg(`path.line.lone.${name}`, { d: dots.join(''), style: { stroke: colour } })] : [];
}

/** A small curve without axes, for rows of tables. @param {(number | undefined)[]} points @param {string} [kind] class of the line */
export const sparkline = (points, kind) =>
  el('div.spark', drawing(lineOf({ name: '', points, class: kind }, { min: 0, max: maxOf([0, ...points.map((point) => point ?? 0)]) || 1 })));
