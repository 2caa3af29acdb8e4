/** The plot above a search's list: a heatmap of all matches, and dots for single traces. */

/** @import { Window } from '../core/url_state.js' */
/** @import { Found } from './results.js' */
/** @import { Cell, Dot } from './scatter_plot.js' */
import { fetchJson } from '../core/api_client.js';
import { minOf } from '../core/lists.js';
import { stepOf } from '../core/metrics.js';
import { measure } from '../core/requests.js';
import { slowestFirst } from '../core/traceql.js';
import { allowed } from '../core/time_range.js';
import { edges } from '../core/url_state.js';
import { foundOf } from './results.js';
import { cellsOf, scatterPlot } from './scatter_plot.js';

/** Dots when the list has only a part of the matches: this many of the slowest traces, and as many exemplars from the whole window. */
const EXTRA_DOTS = 100;

/** @param {string} query @param {Parameters<typeof scatterPlot>[0]} events */
export function matchPlot(query, events) {
  const plot = scatterPlot(events);
  /** @type {Cell[]} */
  let cells = [];
  /** @type {Dot[]} */
  let extraDots = [];
  return {
    element: plot.element,
    /** @param {Window} range @param {{ isWhole: boolean, isSlowest: boolean }} list */
    async load(range, { isWhole, isSlowest }) {
      const extra = isWhole ? 0 : EXTRA_DOTS;
      const step = stepOf(range.seconds, 100);
      const slowest = { ...range.params, q: slowestFirst(query), limit: extra, spss: 1, nanos: 'true' };
      const [answer, { traces = [] }] = await Promise.all([
        measure(`${query} | histogram_over_time(trace:duration)`, range, { step, exemplars: extra }),
        // The slowest traces of a long window may be refused, and the heatmap shows them too.
        extra && !isSlowest && allowed(range) === range ? fetchJson('/api/search', slowest) : { traces: [] },
      ]);
      const sampled = answer.exemplars.map(({ labels, value = 0, timestampMs }) => ({ id: labels['trace:id'], startMs: +timestampMs, seconds: value }));
      extraDots = [...sampled, ...traces.map(foundOf)];
      cells = cellsOf(answer, step * 1000);
    },
    /** @param {Found[]} traces @param {Window} range @param {{ isRunning: boolean, isSlowest: boolean, isLive: boolean }} list */
    draw(traces, range, { isRunning, isSlowest, isLive }) {
      const [first, to] = edges(range);
      // Running spans are also found before the window.
      const from = isRunning ? minOf([first, ...traces.map(({ startMs }) => startMs)]) : first;
      // A page of the newest traces would look like a burst at the right edge.
      const listed = extraDots.length > 0 && !isSlowest && !isLive ? [] : traces;
      plot.show([...new Map([...extraDots, ...listed].map((dot) => [dot.id, dot])).values()], cells, [from, isLive ? Date.now() : to]);
    },
  };
}
