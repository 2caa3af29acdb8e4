/** The answer of `histogram_over_time`: a heatmap over time, and the histogram of the whole window. */

/** @import { Series } from '../core/metrics.js' */
/** @import { Scope } from '../core/scope.js' */
import { countCell } from '../components/tables.js';
import { el, replace, table } from '../core/dom.js';
import { inSeconds, percent, short } from '../core/format.js';
import { maxOf } from '../core/lists.js';
import { total } from '../core/metrics.js';
import { durationLiteral } from '../core/traceql.js';
import { between, edges, go } from '../core/url_state.js';
import { inSameSpan } from './filters.js';
import { isDuration, spansOfSeries } from './metrics_query.js';
import { cellsOf, scatterPlot } from './scatter_plot.js';

const GROUPS_MAX = 10;

/**
 * @param {import('./metrics_query.js').Operand} operand
 * @param {Scope} scope
 * @param {(series: Series) => string} nameOf
 * @returns {import('./series.js').SeriesView}
 */
export function distributionView(operand, scope, nameOf) {
  const [field] = operand.values;
  const isTime = isDuration(field);
  const format = isTime ? inSeconds : short;
  /** @param {number} value */
  const bound = (value) => (isTime ? `${Math.round(value * 1e9)}ns` : value);
  /** A bucket ends at a power of two. @param {string} spans @param {number} high */
  const inBucket = (spans, high) => inSameSpan(inSameSpan(spans, `${field} > ${bound(high / 2)}`), `${field} <= ${bound(high)}`);

  const heatmap = scatterPlot(
    (fromMs, toMs, low, high) => {
      const bounds = [low > 0 && `${field} >= ${durationLiteral(low)}`, high < Infinity && `${field} <= ${durationLiteral(high)}`];
      go(scope.searchOf(bounds.filter((one) => one !== false).reduce(inSameSpan, operand.spans), between(fromMs, toMs)));
    },
    () => {},
    ({ fromMs, toMs, high }) => go(scope.searchOf(inBucket(operand.spans, high), between(fromMs, toMs))),
  );
  const histograms = el('div.histograms');

  /** @param {string} name @param {Series[]} buckets @param {Scope} counted */
  function histogram(name, buckets, counted) {
    const [all, most] = [total(buckets), maxOf(buckets.map(({ value = 0 }) => value))];
    const rows = buckets
      .toSorted((a, b) => a.labels.__bucket - b.labels.__bucket)
      .map(({ labels, value = 0 }) => [
        `${format(labels.__bucket / 2)} – ${format(labels.__bucket)}`,
        countCell(counted, inBucket(spansOfSeries(operand, labels), labels.__bucket), value),
        percent(value / all),
        el('span.bar', { style: { width: `${(100 * value) / most}%` } }),
      ]);
    return el('section', !!name && el('h2.cut', name), table('histogram', { [isTime ? 'Duration' : field]: '', Spans: 'number', Share: 'number', '': 'bars' }, rows));
  }

  return {
    element: [isTime && heatmap.element, histograms],
    show(totals, curves, counted, stepMs) {
      if (isTime) heatmap.show([], cellsOf(curves, stepMs), edges(counted.window));
      const groups = [...Map.groupBy(totals.filter(({ value }) => value), nameOf)].sort(([, a], [, b]) => total(b) - total(a));
      replace(
        histograms,
        groups.slice(0, GROUPS_MAX).map(([name, buckets]) => histogram(name, buckets, counted)),
        groups.length > GROUPS_MAX && el('p.soft', `The ${GROUPS_MAX} largest groups of ${groups.length}. The heatmap has all.`),
        groups.length === 0 && el('p', 'Nothing in this window matches.'),
      );
    },
  };
}
