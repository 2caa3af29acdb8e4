/**
 * The line chart of all screens. Its legend shows one line alone, or all again. Dragging zooms, and a click chooses an interval;
 * with the keyboard, left and right move through the intervals and Enter chooses one.
 */

import { button, el, replace, set, svg } from '../core/dom.js';
import { clock, size } from '../core/format.js';
import { maxOf, minOf } from '../core/lists.js';
import { drawing, linearScale, plot, trackPointer, zoomTo } from './plot.js';
import { roundValues } from './ticks.js';

/** @import { Place, Scale } from './plot.js' */
/** @typedef {{ name: string, points: (number | undefined)[], class?: string, colour?: string }} Line */
/** @typedef {{ ms: number, text: string, class?: string }} Mark A moment, such as that of a release */

const TOOLTIP_LINES_MAX = 10;
/** A click prefers a point to another line that passes through it by this many pixels. */
const POINT_LEAD_PX = 3;
/** The length of a chart's only interval, which its end does not tell. */
const LONE_STEP_MS = 60_000;
/** The label of a mark stands after it, in the time that it describes. Beyond this part of the width it stands before it, and points. */
const ROOM_FOR_MARK = 0.88;

/**
 * @param {string} label
 * @param {(value: number) => string} format
 * @param {(fromMs: number, toMs: number, value: number | undefined, line?: Line) => void} click with the line next to the pointer, and its value
 * @param {{ zoomsInPlace?: boolean }} [options] `zoomsInPlace`: the screen has no window of time, so a drag enlarges the loaded points
 * @returns {{ element: HTMLElement, show: (lines: Line[], ends: number[]) => void, mark: (marks: Mark[]) => void }}
 *   `ends`: Unix milliseconds at which the intervals end
 */
export function lineChart(label, format, click, { zoomsInPlace = false } = {}) {
  /** @type {Line[]} */
  let lines = [];
  /** @type {number[]} */
  let ends = [];
  /** The lines and ends before a zoom in place. @type {[Line[], number[]] | undefined} */
  let whole;
  let heights = heightScale(0, 1);
  let start = 0;
  let step = 0;
  let current = -1;
  /** The name of the line that is shown alone. @type {string | undefined} */
  let alone;
  const visible = () => lines.filter(({ name }) => name === (alone ?? name));

  const times = () => linearScale([start, start + step * ends.length]);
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
    const content = [el('time', clock(start + index * step)), ...rows];
    set(area, { 'aria-valuenow': index, 'aria-valuetext': content.map(({ textContent }) => textContent).join(' ') });
    return content;
  }

  /** @param {number} index The interval chosen with the keyboard */
  function point(index) {
    current = Math.min(ends.length - 1, Math.max(0, index));
    pointer.show([current / ends.length, 0], [(current + 1) / ends.length, 1]);
    pointer.tell(tooltipOf(current), middleOf(current, ends.length));
  }

  /** @param {Place} place */
  function choose(place) {
    if (ends.length === 0) return;
    const { line, index = indexAt(place[0]) } = nearestPoint(visible(), heights, place, [area.clientWidth, area.clientHeight]) ?? {};
    click(start + index * step, ends[index], line?.points[index], line);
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
      else if (event.key === 'Enter') choose([middleOf(current, ends.length), 0]);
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
      const part = times().partOf(ms);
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
    heights = heightScale(values[0], values[values.length - 1]);
    const ticks = values.map((value) => ({ at: heights.partOf(value), text: format(value) }));
    draw(visible().flatMap((line) => [lineOf(line, heights), ...dotsOf(line, heights)]), start, start + step * ends.length, ticks);
    const named = lines.filter(({ name }) => name);
    const toggles = named.map((line) => button([swatch(line), el('span.cut', line.name)], () => toggle(line.name), { 'aria-pressed': alone === line.name }));
    const unzoomed = whole;
    replace(legend, toggles, unzoomed && button('Show all of the time', () => show(...unzoomed), { class: 'link' }));
  }

  /** @param {Line[]} shown @param {number[]} at @param {typeof whole} [unzoomed] */
  function show(shown, at, unzoomed) {
    [lines, ends, whole] = [shown, at, unzoomed];
    if (!whole) step = ends.length > 1 ? ends[1] - ends[0] : ends.length * LONE_STEP_MS;
    start = (ends[0] ?? 0) - step;
    if (visible().length === 0) alone = undefined;
    drawLines();
    drawMarks();
    set(area, { 'aria-valuemax': Math.max(0, ends.length - 1) });
  }

  /** @param {Place} from @param {Place} to */
  function zoom([from], [to]) {
    if (ends.length === 0) return;
    const [first, end] = [indexAt(from), indexAt(to) + 1];
    if (zoomsInPlace) show(lines.map((line) => ({ ...line, points: line.points.slice(first, end) })), ends.slice(first, end), whole ?? [lines, ends]);
    else zoomTo(times().valueAt(from), times().valueAt(to));
  }

  const pointer = trackPointer(area, {
    say: ([x]) => tooltipOf(indexAt(x)),
    drag: zoom,
    click: choose,
  });

  return {
    element,
    mark(all) {
      marks = all;
      drawMarks();
    },
    show: (shown, at) => show(shown, at),
  };
}

/** Leaves room for the width of a line at both edges. @param {number} min @param {number} max */
export const heightScale = (min, max) => linearScale([min, max], [0.97, 0.03]);

/** A point is drawn in the middle of its interval. @param {number} index @param {number} length */
const middleOf = (index, length) => (index + 0.5) / length;

/**
 * The line that is drawn nearest to a place, with its point in or beside that interval. Pure.
 * @param {Line[]} lines @param {Scale} heights @param {Place} place @param {[width: number, height: number]} pixels
 */
export function nearestPoint(lines, heights, [x, y], [width, height]) {
  const candidates = lines.flatMap((line) => {
    const { points } = line;
    /** The pixels from the place to a point. @param {number} at */
    const offsetOf = (at) => [(middleOf(at, points.length) - x) * width, (heights.partOf(points[at] ?? NaN) - y) * height];
    const own = Math.min(points.length - 1, Math.floor(x * points.length));
    // On a narrow screen, the dot of a point is wider than its interval.
    const reach = Math.floor((POINT_LEAD_PX * points.length) / width + 0.5);
    const indexes = Array.from({ length: 2 * reach + 1 }, (_, at) => own - reach + at);
    const toPoints = indexes.map((index) => ({ line, index, distance: Math.hypot(...offsetOf(index)) }));
    const toSegments = [own - 1, own + 1].map((other) => ({ line, index: own, distance: POINT_LEAD_PX + segmentDistance(offsetOf(own), offsetOf(other)) }));
    return [...toPoints, ...toSegments].filter(({ distance }) => distance >= 0);
  });
  return candidates.sort((a, b) => a.distance - b.distance).at(0);
}

/** The distance of the origin from the segment between two points. @param {number[]} from @param {number[]} to */
function segmentDistance([x, y], [toX, toY]) {
  const [dx, dy] = [toX - x, toY - y];
  const along = Math.min(1, Math.max(0, -(x * dx + y * dy) / (dx * dx + dy * dy)));
  return Math.hypot(x + along * dx, y + along * dy);
}

/** @param {Line} line */
const swatch = ({ class: name = '', colour = '' }) => el(`span.swatch.${name}`, { style: { color: colour } });

/**
 * Points in a box of 1000 by 100, each in the middle of its interval; gaps are not bridged, and an isolated point is a dot.
 * @param {(number | undefined)[]} points
 * @param {Scale} heights
 * @returns {string}
 */
export function pathOf(points, heights) {
  const parts = points.map((value, at) => {
    if (value === undefined) return '';
    const [x, y] = [middleOf(at, points.length) * 1000, heights.partOf(value) * 100].map((each) => Number(each.toFixed(1)));
    const isFirst = points[at - 1] === undefined;
    return `${isFirst ? 'M' : 'L'}${x} ${y}${isFirst && points[at + 1] === undefined ? 'h0' : ''}`;
  });
  return parts.join('');
}

/** @param {Line} line @param {Scale} heights */
const lineOf = ({ points, class: name = '', colour = '' }, heights) =>
  svg(`path.line.${name}`, { d: pathOf(points, heights), style: { stroke: colour } });

/** The points without a neighbour, which a line of its own width would hardly show. @param {Line} line @param {Scale} heights */
function dotsOf({ points, class: name = '', colour = '' }, heights) {
  const dots = pathOf(points, heights).match(/M[^ML]*h0/g);
  return dots ? [svg(`path.line.lone.${name}`, { d: dots.join(''), style: { stroke: colour } })] : [];
}

/** A small curve without axes, for rows of tables. @param {(number | undefined)[]} points @param {string} [kind] class of the line */
export const sparkline = (points, kind) =>
  el('div.spark', drawing(lineOf({ name: '', points, class: kind }, heightScale(0, maxOf([0, ...points.map((point) => point ?? 0)]) || 1))));
