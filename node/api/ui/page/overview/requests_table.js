/** Requests by service or by endpoint, the unhealthy ones first. Rates and percentiles are each drawn when they arrive. */

/** @import { Series } from '../core/metrics.js' */
/** @import { Rates } from '../core/requests.js' */
import { sparkline } from '../components/line_chart.js';
import { failures, pagedTable } from '../components/tables.js';
import { el } from '../core/dom.js';
import { inSeconds, perSecond } from '../core/format.js';
import { keyOf, sum, total, valuesBy } from '../core/metrics.js';
import { unhealthyFirst } from '../core/requests.js';

const ROWS = 10;

/** @typedef {{ name: string, served: Rates, sent?: Rates }} Row `sent`: its outgoing calls */

/**
 * @param {'Service' | 'Endpoint'} head
 * @param {string} by The field that names a row
 * @param {number[]} quantiles
 * @param {(row: Row) => import('../core/dom.js').Child} label
 */
export function requestsTable(head, by, quantiles, label) {
  const numbers = ['Errors', ...(head === 'Service' ? ['Failed calls'] : []), ...quantiles.map((p) => `p${p * 100}`)];
  const heads = { [head]: '', Rate: 'number', 'Over time': 'wide', ...Object.fromEntries(numbers.map((name) => [name, 'number'])) };
  const { element, show } = pagedTable('services', heads, ROWS, 'No request matches.');
  /** @type {HTMLInputElement} */
  const find = el('input', { type: 'search', placeholder: 'Filter by name', 'aria-label': `Filter ${head}s`, hidden: true, oninput: draw });
  /** @type {Row[] | undefined} */
  let rows;
  let seconds = new Map();

  function draw() {
    if (!rows) return;
    find.hidden = rows.length <= ROWS + 1 && !find.value;
    const wanted = rows.filter(({ name }) => name.toLowerCase().includes(find.value.trim().toLowerCase()));
    show(
      wanted.map((row) => () => [
        label(row),
        perSecond(total(row.served.all)),
        sparkline(sum(row.served.all, row.served.ends.length)),
        failures(row.served),
        ...(row.sent ? [failures(row.sent)] : []),
        ...quantiles.map((p) => inSeconds(seconds.get(`${row.name}\n${p}`)) || '–'),
      ]),
    );
  }

  return {
    content: [el('div.tools', el('h2', `${head}s`), find), element],
    /** @param {Row[]} all */
    showRates(all) {
      rows = unhealthyFirst(all, ({ served }) => [total(served.failed), total(served.all)]);
      draw();
    },
    /** @param {Series[]} series */
    showQuantiles(series) {
      seconds = valuesBy(series, keyOf(by, 'p'));
      draw();
    },
  };
}
