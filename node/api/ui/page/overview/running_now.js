/** The spans that are running now, the oldest first, and below them those that never ended. */

/** @import { Window } from '../core/url_state.js' */
import { serviceLabel } from '../components/colour.js';
import { fetchJson } from '../core/api_client.js';
import { el } from '../core/dom.js';
import { clock, duration, msOf } from '../core/format.js';
import { SERVICE } from '../core/metrics.js';
import { NEVER_ENDED_HOURS, RUNNING } from '../core/running.js';
import { allowed } from '../core/time_range.js';
import { slowestFirst, withFilter } from '../core/traceql.js';
import { href, windowOf } from '../core/url_state.js';
import { textOf } from '../trace/spans.js';

const ROWS = 5;
/** Spans of one trace among which the oldest is chosen. */
const SPANS_MAX = 20;

/** Returns the loader of both sections. Those that never ended are searched once, in the last week. @param {string} filter */
export function unfinishedSpans(filter) {
  /** @param {string} operator */
  const aged = (operator) => withFilter(filter, `${RUNNING} && duration ${operator} ${NEVER_ENDED_HOURS}h`);
  /** @type {Awaited<ReturnType<typeof section>> | undefined} */
  let dead;
  /** @param {Window} window The node also searches the day before it. */
  return async (window) => {
    if (!dead) {
      const week = allowed(windowOf({ since: '7d' }), 'search');
      // Most stores have neither, which one search tells.
      const any = await section('', withFilter(filter, RUNNING), week);
      dead = any.element ? await section('Never ended', aged('>'), week) : any;
      if (!any.element) return [dead];
    }
    return [await section('Running now', aged('<='), window), dead];
  };
}

/** A row for the oldest such span of each trace; nothing without any. @param {string} title @param {string} filter @param {Window} window */
async function section(title, filter, { params }) {
  const q = slowestFirst(`${filter} | select(name, ${SERVICE})`);
  /** @type {{ traces?: { traceID: string, spanSet: { spans: any[] } }[], lack: string }} */
  const { traces = [], lack } = await fetchJson('/api/search', { q, limit: ROWS + 1, spss: SPANS_MAX, ...params });
  const spans = traces.flatMap(({ traceID, spanSet }) =>
    spanSet.spans.map((span) => ({ ...span, traceID, soFar: Number(span.durationNanos ?? 0) })),
  );
  const oldestFirst = spans.toSorted((a, b) => b.soFar - a.soFar);
  const ofTraces = [...Map.groupBy(oldestFirst, ({ traceID }) => traceID).values()];
  const rows = ofTraces
    .slice(0, ROWS)
    .map(([{ traceID, spanID, name, attributes, startTimeUnixNano, soFar }]) =>
      el(
        'li',
        el(
          'a',
          { href: href({ trace: traceID, span: spanID }) },
          el('time', clock(msOf(startTimeUnixNano))),
          el('span.cut', serviceLabel(textOf(attributes, 'service.name'), name)),
          el('span.number', duration(soFar)),
        ),
      ),
    );
  const all = el('a', { href: href({ q: slowestFirst(filter), ...params }) }, traces.length > ROWS ? 'more' : 'search');
  return { lack, element: rows.length > 0 && el('section', el('h2', title, ' ', all), el('ol.traces', rows)) };
}
