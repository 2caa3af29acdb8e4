/** The newest traces and the slowest requests. Requests of one operation share a row, which links to the first of them. */

/** @import { Window } from '../core/url_state.js' */
import { serviceLabel } from '../components/colour.js';
import { fetchJson, hasRoot } from '../core/api_client.js';
import { el } from '../core/dom.js';
import { clock, count, inSeconds, msOf } from '../core/format.js';
import { hasTooManySeries, queryMetrics, SERVICE } from '../core/metrics.js';
import { durationLiteral, slowestFirst, withFilter } from '../core/traceql.js';
import { href } from '../core/url_state.js';
import { textOf } from '../trace/spans.js';

/** @typedef {{ trace: string, span?: string, service: string, name: string, seconds: number, startMs?: number }} Entry */
/** @typedef {{ entries: Entry[], lack: string }} Entries */

const LOADED = 100;
/** Among millions of spans, each listed trace costs the read of another row group. */
const LOADED_IF_BUSY = 10;
const ROWS = 10;
/** The earliest spans of a trace, among which its topmost is sought: clocks differ. */
const EARLIEST = 4;

/** @param {import('../search/matched.js').MatchedSpan[]} spans */
function topmost(spans) {
  const top = spans.find(({ attributes }) => spans.every(({ spanID }) => spanID !== textOf(attributes, 'span:parentID'))) ?? spans[0];
  return { service: textOf(top.attributes, 'service.name'), name: top.name ?? '' };
}

/** @param {string} filter @param {Window} window @returns {Promise<Entries>} */
export async function searchTraces(filter, { params }, { isSlowest = false, isBusy = false } = {}) {
  const q = `${filter} | select(${SERVICE}, span:parentID)`;
  /** @type {{ traces?: any[], lack: string }} */
  const { traces = [], lack } = await fetchJson('/api/search', {
    q: isSlowest ? slowestFirst(q) : q,
    limit: isBusy ? LOADED_IF_BUSY : LOADED,
    spss: EARLIEST,
    ...params,
  });
  const entries = traces.map((found) => ({
    trace: found.traceID,
    ...(hasRoot(found.rootServiceName) ? { service: found.rootServiceName, name: found.rootTraceName } : topmost(found.spanSet.spans)),
    seconds: (found.durationMs ?? 0) / 1000,
    startMs: msOf(found.startTimeUnixNano),
  }));
  return { entries, lack };
}

/**
 * The longest spans of a filter. A search cannot give them, since it orders whole traces.
 * @param {string} filter
 * @param {Window} window
 * @param {number[]} thresholds Ascending seconds. The next one is tried while the spans exceed the node's series limit.
 * @returns {Promise<Entries>}
 */
export async function slowestSpans(filter, window, [least = 0, ...higher]) {
  const slow = withFilter(filter, `duration >= ${durationLiteral(least)}`);
  const q = `${slow} | max_over_time(duration) by (trace:id, span:id, ${SERVICE}, name) | topk(${LOADED})`;
  const { series, lack, codes } = await queryMetrics(q, window.params);
  if (hasTooManySeries(codes) && higher.length > 0) return slowestSpans(filter, window, higher);
  const entries = series.map(({ labels, value = 0 }) => ({
    trace: labels['trace:id'],
    span: labels['span:id'],
    service: labels[SERVICE],
    name: labels.name,
    seconds: value,
  }));
  return { entries: entries.sort((a, b) => b.seconds - a.seconds), lack };
}

/** @param {Entry[]} entries */
export function listItems(entries) {
  const groups = [...Map.groupBy(entries, ({ service, name }) => `${service}\n${name}`).values()];
  return groups.slice(0, ROWS).map((group) => {
    const { trace, span, service, name, seconds, startMs } = group[0];
    return el(
      'li',
      el(
        'a',
        { href: href({ trace, span }) },
        !!startMs && el('time', clock(startMs)),
        el('span.cut', serviceLabel(service, name)),
        group.length > 1 && el('span.soft', `+${count(group.length - 1)} similar`),
        el('span.number', seconds > 0 ? inSeconds(seconds) : '< 1 ms'),
      ),
    );
  });
}
