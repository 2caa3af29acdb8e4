/** The table of services or endpoints, which sorts by any column. By default the causes of an incident come first, then the unhealthy ones. */

/** @import { Counts, Row } from '../core/counts.js' */
/** @import { ServiceId } from '../core/requests.js' */
import { sparkline } from '../components/line_chart.js';
import { failures, pagedTable, sorter } from '../components/tables.js';
import { ratesOf } from '../core/counts.js';
import { el } from '../core/dom.js';
import { count, inSeconds, perSecond } from '../core/format.js';
import { callsOf, inService, operationIs, requestsOf, shortIds, unhealthyFirst } from '../core/requests.js';
import { withFilter } from '../core/traceql.js';
import { href } from '../core/url_state.js';

const ROWS = 10;

/**
 * @param {'Service' | 'Endpoint'} head
 * @param {('p50' | 'p95' | 'p99')[]} quantiles
 * @param {(id: ServiceId, name: string) => import('../core/dom.js').Child} label
 * @param {string} [namespace] The only one that was counted
 */
export function requestsTable(head, quantiles, label, namespace) {
  const isService = head === 'Service';
  const numbers = ['Errors', ...(isService ? ['Failed calls'] : []), ...quantiles];
  const heads = { [head]: '', Requests: 'number', Rate: 'number', 'Over time': 'wide', ...Object.fromEntries(numbers.map((name) => [name, 'number'])) };
  /** @param {import('../core/counts.js').Share} [share] */
  const failedPart = (share) => (share ? share.failed / share.count : -1);
  /** @type {Record<string, (row: Row) => string | number>} */
  const keys = {
    [head]: (row) => nameOf(row),
    Requests: (row) => row.count,
    Rate: (row) => row.count,
    Errors: failedPart,
    'Failed calls': (row) => failedPart(sent.get(inService(row))),
    p50: (row) => row.p50,
    p95: (row) => row.p95,
    p99: (row) => row.p99,
  };
  const order = sorter(keys, draw);
  const { element, show } = pagedTable('services', heads, ROWS, 'No request matches.', order.decorate);
  /** @type {string[]} */
  let causes = [];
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
    const filter = withFilter(requestsOf(spans, row), isService ? '' : operationIs(row.operation));
    return [
      [label(id, nameOf(row)), causes.includes(row.service) && el('span.badge.error', 'Root cause')],
      el('a.count', { href: href({ q: filter }), title: 'Show spans' }, count(row.count)),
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
    const rank = (/** @type {Row} */ { service }) => [...causes, service].indexOf(service);
    const ranked = unhealthyFirst(wanted, (row) => [row.failed, row.count]).sort((a, b) => rank(a) - rank(b));
    show(order.sorted(ranked).map((row) => () => cells(counts, row, idOf(row))));
  }

  return {
    content: [el('div.tools', el('h2', `${head}s`), find), element],
    /** @param {Counts} counts */
    show(counts) {
      shown = counts;
      draw();
    },
    /** @param {string[]} services */
    showCauses(services) {
      causes = services;
      draw();
    },
    /** @param {Counts['callers']} callers */
    showCalls(callers) {
      sent = new Map(callers.map((one) => [inService(one), one]));
      draw();
    },
  };
}
