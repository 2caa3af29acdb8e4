/** The answer of `histogram_over_time`: a heatmap over time, and the histogram of the whole window. */

/** @import { Series } from '../core/metrics.js' */
/** @import { Scope } from '../core/scope.js' */
import { zoomTo } from '../components/plot.js';
import { countCell } from '../components/tables.js';
import { el, replace, table } from '../core/dom.js';
import { inSeconds, percent, short } from '../core/format.js';
import { maxOf } from '../core/lists.js';
import { total } from '../core/metrics.js';
import { literal } from '../core/traceql.js';
import { between, edges, go } from '../core/url_state.js';
import { inSameSpan, withRange } from './filters.js';
import { chartQuery, isDuration, spansOfSeries } from './metrics_query.js';
import { bucketText, cellsOf, scatterPlot } from './scatter_plot.js';

const GROUPS_MAX = 10;

/**
 * @param {import('./metrics_query.js').Operand} operand
 * @param {Scope} scope
 * @param {(series: Series) => string} nameOf
 * @param {import('./metrics_query.js').Chart} [chart] The choices that write the query, if there are any
 * @returns {import('./series.js').SeriesView}
 */
export function distributionView(operand, scope, nameOf, chart) {
  const [field] = operand.values;
  const isTime = isDuration(field);
  const format = isTime ? inSeconds : short;
  /** @param {number} value */
  const bound = (value) => (isTime ? `${Math.round(value * 1e9)}ns` : literal(value));
  /** @param {string} spans @param {number} high */
  const inBucket = (spans, high) =>
    (high > 0 ? [`${field} > ${bound(high / 2)}`, `${field} <= ${bound(high)}`] : [`${field} = ${bound(0)}`]).reduce(inSameSpan, spans);

  const heatmap = scatterPlot({
    format,
    drag(fromMs, toMs, low, high) {
      const spans = withRange(operand.spans, field, low, high, isTime ? undefined : (value) => literal(Number(value.toPrecision(3))));
      zoomTo(fromMs, toMs, chart && spans !== operand.spans ? { q: chartQuery({ ...chart, spans }) } : {});
    },
    clickCell: ({ fromMs, toMs, high }) => go(scope.searchOf(inBucket(operand.spans, high), between(fromMs, toMs))),
  });
  const histograms = el('div.histograms');

  /** @param {string} name @param {Series[]} buckets @param {Series[]} all @param {Scope} counted */
  function histogram(name, buckets, all, counted) {
    const [sum, most] = [total(buckets), maxOf(buckets.map(({ value = 0 }) => value))];
    const rows = buckets
      .toSorted((a, b) => a.labels.__bucket - b.labels.__bucket)
      .map(({ labels, value = 0 }) => [
        bucketText(labels.__bucket, format),
        countCell(counted, inBucket(spansOfSeries({ ...operand, values: [] }, labels, all), labels.__bucket), value),
        percent(value / sum),
        el('span.bar', { style: { width: `${(100 * value) / most}%` } }),
      ]);
    return el('section', !!name && el('h2.cut', name), table('histogram', { [isTime ? 'Duration' : field]: '', Spans: 'number', Share: 'number', '': 'bars' }, rows));
  }

  return {
    element: [heatmap.element, histograms],
    show(totals, curves, counted, stepMs) {
      heatmap.show([], cellsOf(curves, stepMs), edges(counted.window));
      const groups = [...Map.groupBy(totals.filter(({ value }) => value), nameOf)].sort(([, a], [, b]) => total(b) - total(a));
      replace(
        histograms,
        groups.slice(0, GROUPS_MAX).map(([name, buckets]) => histogram(name, buckets, totals, counted)),
        groups.length > GROUPS_MAX && el('p.soft', `The ${GROUPS_MAX} largest groups of ${groups.length}. The heatmap has all.`),
        groups.length === 0 && el('p', 'Nothing in this window matches.'),
      );
    },
  };
}
