/** The answer of `compare()`: the values of attributes whose shares differ most between the selected spans and the others. */

/** @import { Series } from '../core/metrics.js' */
import { countCell, pagedTable } from '../components/tables.js';
import { el, replace } from '../core/dom.js';
import { counted, labelText, percent } from '../core/format.js';
import { maxOf, minOf } from '../core/lists.js';
import { isQueryable, labelAmong, onlyFilter } from '../core/traceql.js';
import { inSameSpan } from './filters.js';

const ROWS = 20;
/** The values of each side that `compare()` lists unless it is told otherwise. */
const LISTED = 10;

/**
 * The most different first. A value that a side does not list has at most the share of that side's last one. Pure.
 * @param {Series[]} series
 * @param {number} listed
 */
export function differingValues(series, listed) {
  /** @param {Series[]} some @param {string} type */
  const ofType = (some, type) => some.filter(({ labels }) => labels.__meta_type === type && !labels.__meta_error);
  const [selected, others] = ['selection_total', 'baseline_total'].map((type) => maxOf([0, ...ofType(series, type).map(({ value = 0 }) => value)]));
  const byField = Map.groupBy(series, ({ labels }) => Object.keys(labels).find((key) => !key.startsWith('__')) ?? '');
  const rows = Array.from(byField).flatMap(([field, some]) => {
    const sides = ['selection', 'baseline'].map((type) => new Map(ofType(some, type).map(({ labels, value = 0 }) => [labels[field], value])));
    return [...new Set(sides.flatMap((side) => [...side.keys()]))].map((value) => {
      const [selection, baseline] = sides.map((side, at) => {
        const spans = side.get(value) ?? (side.size < listed ? 0 : minOf([...side.values()]));
        return { spans, share: spans / ([selected, others][at] || 1), isBound: !side.has(value) && spans > 0 };
      });
      const lead = selection.share - baseline.share;
      return { field, value, selection, baseline, difference: (lead > 0 ? selection : baseline).isBound ? 0 : lead };
    });
  });
  const differing = rows.filter(({ field, difference }) => field && isQueryable(field) && difference !== 0);
  return { selected, others, rows: differing.sort((a, b) => Math.abs(b.difference) - Math.abs(a.difference) || b.difference - a.difference) };
}

/** @param {import('./metrics_query.js').Operand} operand @returns {import('./series.js').SeriesView} */
export function comparisonView({ spans, values: [selection = '{ }', listed = `${LISTED}`, ...times] }) {
  const heads = { Attribute: '', Value: '', Spans: 'number', Selected: 'number', Others: 'number', Difference: 'number' };
  const table = pagedTable('compared', heads, ROWS, 'No value differs.');
  const summary = el('p.soft');
  const selected = (onlyFilter(selection) ?? []).reduce(inSameSpan, spans);
  /** @param {{ share: number, isBound: boolean }} side */
  const shareOf = ({ share, isBound }) => `${isBound ? '≤ ' : ''}${percent(share)}`;
  return {
    element: [summary, table.element],
    show(totals, _curves, whole) {
      const [start, end] = times.map((nanos) => Number(nanos) / 1e9);
      const scope = end > start ? whole.between({ start, end }) : whole;
      const found = differingValues(totals, Number(listed));
      replace(summary, `${counted(found.selected, 'selected span')} against ${counted(found.others, 'other')}, by the ${listed} most frequent values of each attribute.`);
      const rows = found.rows.map(({ field, value, selection: own, baseline, difference }) => () => [
        el('span.cut', { title: field }, field),
        el('span.cut', { title: value }, labelText(value)),
        own.isBound ? '–' : countCell(scope, inSameSpan(selected, labelAmong(field, value, totals.map(({ labels }) => labels[field]))), own.spans),
        shareOf(own),
        shareOf(baseline),
        `${difference > 0 ? '+' : '−'}${percent(Math.abs(difference))}`,
      ]);
      table.show(rows);
    },
  };
}
