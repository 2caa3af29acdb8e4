/** The table of services or endpoints. Until it is sorted, the causes of an incident come first, then the unhealthy ones. */

/** @import { Counts, Row } from '../core/counts.js' */
/** @import { ServiceId } from '../core/requests.js' */
import { sparkline } from '../components/line_chart.js';
import { countCell, failures, pagedTable } from '../components/tables.js';
import { ratesOf, spansOf } from '../core/counts.js';
import { el } from '../core/dom.js';
import { inSeconds, perSecond } from '../core/format.js';
import { inService, shortIds, unhealthyFirst } from '../core/requests.js';

const ROWS = 10;
const PERCENTILES = /** @type {const} */ (['p50', 'p95', 'p99']);

/**
 * @param {'Service' | 'Endpoint'} head
 * @param {(id: ServiceId, name: string) => import('../core/dom.js').Child} label
 */
export function requestsTable(head, label) {
  const isService = head === 'Service';
  const numbers = ['Errors', ...(isService ? ['Failed calls'] : []), ...PERCENTILES];
  const heads = { [head]: '', Requests: 'number', Rate: 'number', 'Over time': 'wide', ...Object.fromEntries(numbers.map((name) => [name, 'number'])) };
  const { element, show } = pagedTable('services', heads, ROWS, 'No request matches.');
  /** @type {import('../core/incidents.js').Cause[]} */
  let causes = [];
  /** @type {HTMLInputElement} */
  const find = el('input', { type: 'search', placeholder: 'Filter by name', 'aria-label': `Filter ${head}s`, hidden: true, oninput: draw });
  /** @type {Counts | undefined} */
  let shown;
  /** @type {Counts | undefined} */
  let calls;
  let sent = new Map();
  /** The position of a row's service among the causes, or their number. @param {Row} row */
  const rank = (row) => [...causes, row].findIndex(({ service, namespace }) => service === row.service && (namespace || row.namespace) === row.namespace);
  /** @param {Row} row */
  const nameOf = (row) => (isService ? row.service : row.operation);

  /** @param {Counts} counts @param {Row} row @param {ServiceId} id */
  function cells(counts, row, id) {
    const filter = spansOf(row);
    const outgoing = sent.get(inService(row));
    return [
      [label(id, nameOf(row)), rank(row) < causes.length && el('span.badge.error', 'Root cause')],
      countCell(counts.scope, filter, row.count),
      perSecond(row.count / (counts.end - counts.start)),
      sparkline(ratesOf(counts, row.counts)),
      failures(counts.scope, filter, row),
      ...(isService ? [calls && outgoing ? failures(calls.scope, spansOf(outgoing), outgoing) : '–'] : []),
      ...PERCENTILES.map((name) => inSeconds(row[name])),
    ];
  }

  function draw() {
    const counts = shown;
    if (!counts) return;
    find.hidden = counts.rows.length <= ROWS + 1 && !find.value;
    const wanted = counts.rows.filter((row) => nameOf(row).toLowerCase().includes(find.value.trim().toLowerCase()));
    const idOf = shortIds(counts.rows);
    const ranked = unhealthyFirst(wanted, (row) => [row.failed, row.count]).sort((a, b) => rank(a) - rank(b));
    show(ranked.map((row) => () => cells(counts, row, idOf(row))));
  }

  return {
    content: [el('div.tools', el('h2', `${head}s`), find), element],
    /** @param {Counts} counts */
    show(counts) {
      shown = counts;
      draw();
    },
    /** @param {typeof causes} all */
    showCauses(all) {
      causes = all;
      draw();
    },
    /** @param {Counts} counts By call */
    showCalls(counts) {
      calls = counts;
      sent = new Map(counts.callers.map((one) => [inService(one), one]));
      draw();
    },
  };
}
