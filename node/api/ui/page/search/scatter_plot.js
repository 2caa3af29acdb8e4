/**
 * The plot of a search, and the heatmap: start time on the x axis, and a duration or another number on a logarithmic y axis. Cells
 * count all matches, and dots are single traces. A drag zooms the time, and a tall one also chooses a range of values.
 */

/** @import { Place } from '../components/plot.js' */
import { linearScale, logScale, plot, trackPointer } from '../components/plot.js';
import { svg } from '../core/dom.js';
import { clock, counted, inSeconds, moment } from '../core/format.js';
import { maxOf, minOf } from '../core/lists.js';
import { sum } from '../core/metrics.js';

/** @typedef {{ id: string, startMs: number, seconds: number, errors?: number, span?: string }} Dot A trace; of exemplars `errors` is unknown */

/** @typedef {{ fromMs: number, toMs: number, low: number, high: number, count: number }} Cell Durations are in seconds */

/** Hit radius of a dot, in pixels. */
const NEAR = 8;
/** A drag that ends within this part of the height from an edge leaves that side unbounded. */
const EDGE = 0.02;
/** Shorter durations are drawn at the bottom. */
const SECONDS_MIN = 1e-6;
const TICKS_MAX = 9;

/** A bucket ends at a power of two, or holds only 0. @param {number} high @param {(value: number) => string} format */
export const bucketText = (high, format) => (high > 0 ? `${format(high / 2)} – ${format(high)}` : '0');

/** The cells of `histogram_over_time`, whose buckets are named by their upper bounds. @param {import('../core/metrics.js').Measured} measured @param {number} stepMs */
export function cellsOf({ series, ends }, stepMs) {
  // The node may have chosen a longer step.
  const lengthMs = ends.length > 1 ? ends[1] - ends[0] : stepMs;
  return Array.from(Map.groupBy(series, ({ labels }) => Number(labels.__bucket))).flatMap(([high, own]) =>
    sum(own, ends.length).flatMap((count, at) => (count ? [{ fromMs: ends[at] - lengthMs, toMs: ends[at], low: high / 2, high, count }] : [])),
  );
}

/**
 * @param {object} options
 * @param {(fromMs: number, toMs: number, low: number, high: number) => void} options.drag The values are 0 and infinity where they have no bound
 * @param {(dot: Dot) => void} [options.clickDot]
 * @param {(cell: Cell) => void} [options.clickCell] Makes it a heatmap, whose cells tell their counts
 * @param {(value: number) => string} [options.format]
 * @returns {{ element: HTMLElement, show: (dots: Dot[], cells: Cell[], edges: [fromMs: number, toMs: number]) => void }}
 */
export function scatterPlot({ drag, clickDot, clickCell, format = inSeconds }) {
  /** @type {Dot[]} */
  let all = [];
  /** @type {Cell[]} */
  let drawnCells = [];
  /** A logarithmic scale has no place for 0, so its cells are drawn up to this value, below all others. */
  let zeroTop = 1;
  /** @param {Cell} cell */
  const extentOf = ({ low, high }) => (high > 0 ? { low, high } : { low: zeroTop / 2, high: zeroTop });
  let times = linearScale([0, 1]);
  let values = logScale(0.001, 1);

  /** @param {Place} from @param {Place} to @returns {Parameters<typeof drag>} */
  const boundsOf = ([left, top], [right, bottom]) => [
    times.valueAt(left),
    times.valueAt(right),
    bottom > 1 - EDGE ? 0 : values.valueAt(bottom),
    top < EDGE ? Infinity : values.valueAt(top),
  ];

  const { element, area, draw } = plot({ role: 'img', 'aria-label': `${format === inSeconds ? 'Durations' : 'Values'} over time. The list below says the same.` });
  element.classList.add(clickCell ? 'heatmap' : 'dots');

  /** @param {Place} place */
  function cellAt([x, y]) {
    const [ms, value] = [times.valueAt(x), values.valueAt(y)];
    return clickCell && drawnCells.find((cell) => cell.fromMs <= ms && ms <= cell.toMs && extentOf(cell).low < value && value <= extentOf(cell).high);
  }

  /** @param {Place} place */
  function near([x, y]) {
    /** @param {Dot} dot */
    const distance = (dot) => Math.hypot((times.partOf(dot.startMs) - x) * area.clientWidth, (values.partOf(dot.seconds) - y) * area.clientHeight);
    const nearest = all.reduce(
      (/** @type {Dot | undefined} */ best, dot) => (best && distance(best) <= distance(dot) ? best : dot),
      undefined,
    );
    return nearest && distance(nearest) < NEAR ? nearest : undefined;
  }

  trackPointer(
    area,
    {
      say(at, selected) {
        if (selected) {
          const [fromMs, toMs, low, high] = boundsOf(...selected);
          const range = low > 0 || high < Infinity ? `  ${format(low)} – ${high < Infinity ? format(high) : '…'}` : '';
          return `${clock(fromMs)} – ${clock(toMs)}${range}`;
        }
        const [dot, cell] = [near(at), cellAt(at)];
        area.style.cursor = dot || cell ? 'pointer' : '';
        if (cell) return `${clock(cell.fromMs)}  ${bucketText(cell.high, format)}  ${counted(cell.count, 'span')}`;
        return dot ? `${moment(dot.startMs)}  ${format(dot.seconds)}` : `${clock(times.valueAt(at[0]))}  ${format(values.valueAt(at[1]))}`;
      },
      drag: (from, to) => drag(...boundsOf(from, to)),
      click(at) {
        const [dot, cell] = [near(at), cellAt(at)];
        if (dot) clickDot?.(dot);
        else if (cell) clickCell?.(cell);
      },
    },
    false,
  );

  return {
    element,
    show(dots, allCells, edges) {
      // The node's first step may end where the range begins.
      const cells = allCells.filter(({ toMs }) => toMs > edges[0]);
      zeroTop = minOf([1, ...cells.filter(({ high }) => high > 0).map(({ low }) => low)]) / 2;
      const drawn = [...dots.map((dot) => dot.seconds), ...cells.map(extentOf).flatMap((cell) => [cell.low * 1.01, cell.high])];
      const least = format === inSeconds ? Math.max(SECONDS_MIN, minOf([...drawn, 1])) : minOf(drawn.length > 0 ? drawn : [1]);
      const low = 10 ** Math.floor(Math.log10(least * 1.0001));
      const high = maxOf([...drawn, low * 10]) * 1.2;
      [all, drawnCells, times, values] = [dots, cells, linearScale(edges), logScale(low, high)];
      const most = maxOf(cells.map(({ count }) => count));
      /** @param {number} value */
      const y = (value) => (values.partOf(value) * 100).toFixed(1);
      /** @param {number} ms */
      const x = (ms) => (Math.max(0, Math.min(1, times.partOf(ms))) * 1000).toFixed(1);
      const grey = cells.map((cell) =>
        svg('path.cell', {
          d: `M${x(cell.fromMs)} ${y(extentOf(cell).high)}H${x(cell.toMs)}V${y(extentOf(cell).low)}H${x(cell.fromMs)}z`,
          opacity: 0.1 + ((clickCell ? 0.9 : 0.3) * Math.log1p(cell.count)) / Math.log1p(most),
        }),
      );
      // A zero-length line is drawn as a dot, as wide as the line.
      const points = ['sampled', 'accent', 'failed'].map((name) => {
        const some = dots.filter(({ errors }) => name === (errors === undefined ? 'sampled' : errors > 0 ? 'failed' : 'accent'));
        return svg(`path.line.dot.${name}`, { d: some.map((dot) => `M${x(dot.startMs)} ${y(dot.seconds)}h0`).join('') });
      });
      const ticks = [];
      const factor = 10 ** Math.ceil(Math.log10(high / low) / TICKS_MAX);
      for (let tick = low; tick < high; tick *= factor) ticks.push({ at: values.partOf(tick), text: format(tick) });
      const zero = clickCell && cells.some((cell) => cell.high === 0) && values.partOf(zeroTop / Math.SQRT2);
      draw([...grey, ...points], ...edges, zero ? [...ticks.filter(({ at }) => at < values.partOf(1.9 * zeroTop)), { at: zero, text: '0' }] : ticks);
    },
  };
}
