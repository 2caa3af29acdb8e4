/** The answer of a metrics query: curves, and a table of the series, which is their legend. */

import { read, windowOf } from '../core/url_state.js';
import { changesLine, loadChanges } from '../components/changes.js';
import { colourAt, colourOf, tone } from '../components/colour.js';
import { lineChart } from '../components/line_chart.js';
import { el, replace, table } from '../core/dom.js';
import { short } from '../core/format.js';
import { finished, queryMetrics, stepOf, totalOf } from '../core/metrics.js';
import { partialNotice } from '../components/error_view.js';
import { allowed, rangeNote } from '../core/time_range.js';
import { tokens } from '../core/traceql.js';

const CURVES_MAX = 20;

/** Whether the answer of a query is numbers over time and not traces. @param {string} query */
export const isMetrics = (query) => tokens(query).some(({ text }) => /^(rate|compare|.*_over_time)$/.test(text));

/** @param {HTMLElement} root @param {string} q */
export async function showSeries(root, q) {
  const window = windowOf(read());
  /** @param {typeof window} range */
  const load = async ({ params, seconds }) => {
    const asked = Date.now();
    const answer = await queryMetrics(q, params, stepOf(seconds, 120));
    const isTotal = tokens(q).some(({ text }) => /^(count|sum|histogram)_over_time$/.test(text));
    return isTotal ? { ...answer, ...finished(answer, asked) } : answer;
  };
  let note = '';
  // Only the node knows whether it can answer this query over a long range.
  const { series, ends, lack } = await load(window).catch((error) => {
    note = rangeNote('This query', window);
    if (error.status !== 400 || !note) throw error;
    return load(allowed(window));
  });
  const names = Object.keys(series[0]?.labels ?? {}).join(', ');
  const all = series
    .map(({ labels, points }) => ({
      name: Object.values(labels).join(', '),
      points,
      mean: totalOf({ points }) / (ends.length || 1),
    }))
    .sort((a, b) => b.mean - a.mean)
    .slice(0, CURVES_MAX)
    .map((one, at) => ({ ...one, colour: names === 'resource.service.name' ? colourOf(one.name) : colourAt(at) }));
  const plot = lineChart('Series over time', short, () => {});
  plot.show(all, ends);
  replace(
    root,
    note && el('p.soft', note),
    partialNotice(lack),
    el('div.series', plot.element),
    !!read().start && changesLine(loadChanges(window)),
    all.length > 0
      ? table(
          'values',
          { [names]: '', Mean: 'number' },
          all.map(({ name, mean, colour }) => [[tone(colour), name], short(mean)]),
        )
      : el('p', 'No series: nothing in this window matches.'),
    series.length > CURVES_MAX && el('p.soft', `The ${CURVES_MAX} largest of ${series.length}.`),
  );
}
