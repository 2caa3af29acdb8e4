/** The newest traces and the slowest requests. */

/** @import { Window } from '../core/url_state.js' */
import { serviceLabel } from '../components/colour.js';
import { panel } from '../components/panel.js';
import { fetchJson, hasRoot, traceSeconds } from '../core/api_client.js';
import { fetchCounted } from '../core/counts.js';
import { el, replace } from '../core/dom.js';
import { clock, inSeconds, msOf } from '../core/format.js';
import { SERVICE } from '../core/metrics.js';
import { href } from '../core/url_state.js';
import { textOf } from '../trace/spans.js';

/** @typedef {{ trace: string, span?: string, service: string, name: string, seconds: number, startMs: number }} Entry */

const ROWS = 10;
/** The earliest spans of a trace, among which its topmost is sought: clocks differ. */
const EARLIEST = 4;

/** @param {import('../search/matched.js').MatchedSpan[]} spans */
function topmost(spans) {
  const top = spans.find(({ attributes }) => spans.every(({ spanID }) => spanID !== textOf(attributes, 'span:parentID'))) ?? spans[0];
  return { service: textOf(top.attributes, 'service.name'), name: top.name ?? '' };
}

/** @param {string} filter @param {Window} window @returns {Promise<{ entries: Entry[], lack: string }>} */
export async function newestTraces(filter, { params }) {
  const q = `${filter} | select(${SERVICE}, span:parentID)`;
  /** @type {{ traces?: any[], lack: string }} */
  const { traces = [], lack } = await fetchJson('/api/search', { q, limit: ROWS, spss: EARLIEST, nanos: 'true', ...params });
  const entries = traces.map((found) => ({
    trace: found.traceID,
    ...(hasRoot(found.rootServiceName) ? { service: found.rootServiceName, name: found.rootTraceName } : topmost(found.spanSet.spans)),
    seconds: traceSeconds(found),
    startMs: msOf(found.startTimeUnixNano),
  }));
  return { entries, lack };
}

/** The slowest request of each operation. @param {import('../core/scope.js').Scope} scope */
export function slowestPanel(scope) {
  const list = el('ol.traces.slowest');
  return panel('', [el('h2', scope.only.operation === undefined ? 'Slowest requests' : 'Slowest request'), list], async () => {
    /** @type {{ rows: (Record<'service' | 'operation' | 'traceID' | 'spanID', string> & { start: number, seconds: number })[], lack: string }} */
    const { rows, lack } = await fetchCounted('/api/counts', scope, { by: 'slowest', limit: ROWS });
    const entries = rows.map((row) => ({ ...row, trace: row.traceID, span: row.spanID, name: row.operation, startMs: row.start * 1000 }));
    replace(list, listItems(entries));
    return [lack];
  });
}

/** @param {Entry[]} entries */
export const listItems = (entries) =>
  entries.map(({ trace, span, service, name, seconds, startMs }) =>
    el(
      'li',
      el(
        'a',
        { href: href({ trace, span }) },
        startMs > 0 && el('time', clock(startMs)),
        el('span.cut', serviceLabel(service, name)),
        el('span.number', inSeconds(seconds)),
      ),
    ),
  );
