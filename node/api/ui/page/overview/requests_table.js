/** The table of services or endpoints, the unhealthy ones first. */

/** @import { Counts, Row } from '../core/counts.js' */
/** @import { ServiceId } from '../core/requests.js' */
import { sparkline } from '../components/line_chart.js';
import { failures, pagedTable } from '../components/tables.js';
import { ratesOf } from '../core/counts.js';
import { el } from '../core/dom.js';
import { inSeconds, perSecond } from '../core/format.js';
import { callsOf, inService, requestsOf, shortIds, unhealthyFirst } from '../core/requests.js';
import { equals, withFilter } from '../core/traceql.js';

const ROWS = 10;

/**
 * @param {'Service' | 'Endpoint'} head
 * @param {('p50' | 'p95' | 'p99')[]} quantiles
 * @param {(id: ServiceId, name: string, filter: string) => import('../core/dom.js').Child} label
 * @param {string} [namespace] The only one that was counted
 */
export function requestsTable(head, quantiles, label, namespace) {
  const isService = head === 'Service';
  const numbers = ['Errors', ...(isService ? ['Failed calls'] : []), ...quantiles];
  const heads = { [head]: '', Rate: 'number', 'Over time': 'wide', ...Object.fromEntries(numbers.map((name) => [name, 'number'])) };
  const { element, show } = pagedTable('services', heads, ROWS, 'No request matches.');
  /** @type {HTMLInputElement} */
  const find = el('input', { type: 'search', placeholder: 'Filter by name', 'aria-label': `Filter ${head}s`, hidden: true, oninput: draw });
  /** @type {Counts | undefined} */
  let shown;
  let sent = new Map();
  /** @param {Row} row */
  const nameOf = (row) => (isService ? row.service : row.operation);

  /** @param {Counts} counts @param {Row} row @param {ServiceId} id */
  function cells(counts, row, id) {
    const spans = `{ ${inService({ namespace, ...id })} }`;
    const filter = withFilter(requestsOf(spans, row), isService ? '' : equals('span:operation', row.operation));
    return [
      label(id, nameOf(row), filter),
      perSecond(row.count / (counts.end - counts.start)),
      sparkline(ratesOf(counts, row.counts)),
      failures(row, filter),
      ...(isService ? [failures(sent.get(inService(row)), callsOf(spans))] : []),
      ...quantiles.map((name) => inSeconds(row[name])),
    ];
  }

  function draw() {
    const counts = shown;
    if (!counts) return;
    find.hidden = counts.rows.length <= ROWS + 1 && !find.value;
    const wanted = counts.rows.filter((row) => nameOf(row).toLowerCase().includes(find.value.trim().toLowerCase()));
    const idOf = shortIds(counts.rows);
    show(unhealthyFirst(wanted, ({ failed, count }) => [failed, count]).map((row) => () => cells(counts, row, idOf(row))));
  }

  return {
    content: [el('div.tools', el('h2', `${head}s`), find), element],
    /** @param {Counts} counts */
    show(counts) {
      shown = counts;
      draw();
    },
    /** @param {Counts['callers']} callers */
    showCalls(callers) {
      sent = new Map(callers.map((one) => [inService(one), one]));
      draw();
    },
  };
}
