/**
 * The plot of a search: start time on the x axis, duration on a logarithmic y axis. Grey cells are all matches, dots single
 * traces. Drag chooses a window and a range of durations at once.
 */

import { svg } from '../core/dom.js';
import { clock, counted, inSeconds, moment } from '../core/format.js';
import { ordered, plot, trackPointer } from '../components/plot.js';
import { maxOf, minOf } from '../core/lists.js';
import { sum } from '../core/metrics.js';

/** @typedef {{ id: string, startMs: number, seconds: number, errors?: number, span?: string }} Dot A trace; of exemplars `errors` is unknown */

/** @typedef {{ fromMs: number, toMs: number, low: number, high: number, count: number }} Cell Durations in seconds */

/** Hit radius of a dot, in pixels. */
const NEAR = 8;

/** The cells of `histogram_over_time`, whose buckets are named by their upper bounds. @param {import('../core/metrics.js').Measured} measured @param {number} stepMs */
export function cellsOf({ series, ends }, stepMs) {
  // The node may have chosen a longer step.
  const lengthMs = ends.length > 1 ? ends[1] - ends[0] : stepMs;
  return Array.from(Map.groupBy(series, ({ labels }) => Number(labels.__bucket))).flatMap(([high, own]) =>
    sum(own, ends.length).flatMap((count, at) => (count ? [{ fromMs: ends[at] - lengthMs, toMs: ends[at], low: high / 2, high, count }] : [])),
  );
}

/**
 * @param {(fromMs: number, toMs: number, low: number, high: number) => void} drag durations in seconds; 0 and infinity where they have no bound
 * @param {(dot: Dot) => void} click
 * @param {(cell: Cell) => void} [clickCell] Makes it a heatmap, whose cells tell their counts
 * @returns {{ element: HTMLElement, show: (dots: Dot[], cells: Cell[], edges: [fromMs: number, toMs: number]) => void }}
 */
export function scatterPlot(drag, click, clickCell) {
  /** @type {Dot[]} */
  let all = [];
  /** @type {Cell[]} */
  let drawnCells = [];
  let [from, to, low, high] = [0, 1, 0.001, 1];

  /** @param {number} ms */
  const xOf = (ms) => (ms - from) / (to - from);
  /** @param {number} seconds */
  const yOf = (seconds) => 1 - Math.log(Math.max(seconds, low) / low) / Math.log(high / low);
  /** @param {number} x */
  const msAt = (x) => from + x * (to - from);
  /** @param {number} y */
  const secondsAt = (y) => low * (high / low) ** (1 - y);
  /** A drag to the edge leaves that side unbounded. @type {(a: number, b: number) => [number, number]} */
  const range = (a, b) => {
    const [top, bottom] = ordered(a, b);
    return [bottom > 0.98 ? 0 : secondsAt(bottom), top < 0.02 ? Infinity : secondsAt(top)];
  };

  const { element, area, draw } = plot({ role: 'img', 'aria-label': 'Durations over time. The list below says the same.' });
  element.classList.add(clickCell ? 'heatmap' : 'dots');

  /** @param {import('../components/plot.js').Place} place */
  const cellAt = ([x, y]) =>
    clickCell && drawnCells.find((cell) => cell.fromMs <= msAt(x) && msAt(x) <= cell.toMs && cell.low < secondsAt(y) && secondsAt(y) <= cell.high);

  /** @param {import('../components/plot.js').Place} place */
  function near([x, y]) {
    /** @param {Dot} dot */
    const distance = (dot) => Math.hypot((xOf(dot.startMs) - x) * area.clientWidth, (yOf(dot.seconds) - y) * area.clientHeight);
    const nearest = all.reduce(
      (/** @type {Dot | undefined} */ best, dot) => (best && distance(best) <= distance(dot) ? best : dot),
      undefined,
    );
    return nearest && distance(nearest) < NEAR ? nearest : undefined;
  }

  trackPointer(
    area,
    {
      say(at, pressed) {
        const dot = pressed ? undefined : near(at);
        const cell = pressed ? undefined : cellAt(at);
        area.style.cursor = dot || cell ? 'pointer' : '';
        if (cell) return `${clock(cell.fromMs)}  ${inSeconds(cell.low)} – ${inSeconds(cell.high)}  ${counted(cell.count, 'span')}`;
        if (dot) return `${moment(dot.startMs)}  ${inSeconds(dot.seconds)}`;
        if (!pressed) return `${clock(msAt(at[0]))}  ${inSeconds(secondsAt(at[1]))}`;
        const [least, most] = range(pressed[1], at[1]);
        const window = ordered(pressed[0], at[0]).map((x) => clock(msAt(x)));
        return `${window.join(' – ')}  ${inSeconds(least)} – ${inSeconds(most) || '…'}`;
      },
      drag: (a, b) => drag(msAt(a[0]), msAt(b[0]), ...range(a[1], b[1])),
      click(at) {
        const [dot, cell] = [near(at), cellAt(at)];
        if (dot) click(dot);
        else if (cell) clickCell?.(cell);
      },
    },
    false,
  );

  return {
    element,
    show(dots, cells, edges) {
      [all, drawnCells, [from, to]] = [dots, cells, edges];
      const seconds = [...dots.map((dot) => dot.seconds), ...cells.flatMap((cell) => [cell.low * 1.01, cell.high])];
      low = 10 ** Math.floor(Math.log10(Math.max(1e-6, minOf([...seconds, 1])) * 1.0001));
      high = maxOf([...seconds, low * 10]) * 1.2;
      const most = maxOf(cells.map(({ count }) => count));
      /** @param {number} seconds */
      const y = (seconds) => (yOf(seconds) * 100).toFixed(1);
      /** @param {number} ms */
      const x = (ms) => (Math.max(0, Math.min(1, xOf(ms))) * 1000).toFixed(1);
      const grey = cells.map((cell) =>
        svg('path.cell', {
          d: `M${x(cell.fromMs)} ${y(cell.high)}H${x(cell.toMs)}V${y(cell.low)}H${x(cell.fromMs)}z`,
          opacity: 0.1 + ((clickCell ? 0.9 : 0.3) * Math.log1p(cell.count)) / Math.log1p(most),
        }),
      );
      // A zero-length line is drawn as a dot, as wide as the line.
      const points = ['sampled', 'accent', 'failed'].map((name) => {
        const some = dots.filter(({ errors }) => name === (errors === undefined ? 'sampled' : errors > 0 ? 'failed' : 'accent'));
        return svg(`path.line.dot.${name}`, { d: some.map((dot) => `M${x(dot.startMs)} ${y(dot.seconds)}h0`).join('') });
      });
      const ticks = [];
      for (let tick = low; tick < high; tick *= 10) ticks.push({ at: yOf(tick), text: inSeconds(tick) });
      draw([...grey, ...points], from, to, ticks);
    },
  };
}
