/** The table of services or endpoints, the unhealthy ones first. */

/** @import { Counts, Row } from '../core/counts.js' */
import { sparkline } from '../components/line_chart.js';
import { failures, pagedTable } from '../components/tables.js';
import { ratesOf } from '../core/counts.js';
import { el } from '../core/dom.js';
import { inSeconds, perSecond } from '../core/format.js';
import { OUTGOING, requestsOf, unhealthyFirst, withKinds } from '../core/requests.js';
import { equals, serviceIs, withFilter } from '../core/traceql.js';

const ROWS = 10;

/**
 * @param {'Service' | 'Endpoint'} head
 * @param {('p50' | 'p95' | 'p99')[]} quantiles
 * @param {(name: string, filter: string) => import('../core/dom.js').Child} label
 */
export function requestsTable(head, quantiles, label) {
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

  /** @param {Counts} counts @param {Row} row */
  function cells(counts, row) {
    const spans = `{ ${serviceIs(row.service)} }`;
    const filter = withFilter(requestsOf(spans, row.isIncoming), isService ? '' : equals('name', row.operation));
    return [
      label(nameOf(row), filter),
      perSecond(row.count / (counts.end - counts.start)),
      sparkline(ratesOf(counts, row.counts)),
      failures(row, filter),
      ...(isService ? [failures(sent.get(row.service), withKinds(spans, OUTGOING))] : []),
      ...quantiles.map((name) => inSeconds(row[name])),
    ];
  }

  function draw() {
    const counts = shown;
    if (!counts) return;
    find.hidden = counts.rows.length <= ROWS + 1 && !find.value;
    const wanted = counts.rows.filter((row) => nameOf(row).toLowerCase().includes(find.value.trim().toLowerCase()));
    show(unhealthyFirst(wanted, ({ failed, count }) => [failed, count]).map((row) => () => cells(counts, row)));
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
      sent = new Map(callers.map((one) => [one.service, one]));
      draw();
    },
  };
}
