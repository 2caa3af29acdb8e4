/** The screen of a metrics query: the builder, and its answer as curves, a heatmap or a comparison. Each figure leads to its spans. */

/** @import { OnProgress } from '../components/panel.js' */
/** @import { Measured, Series } from '../core/metrics.js' */
/** @import { Scope } from '../core/scope.js' */
/** @import { Operand } from './metrics_query.js' */
import { changesLine, loadFindings } from '../components/changes.js';
import { colourAt, lineColours, tone } from '../components/colour.js';
import { adviceNote } from '../components/error_view.js';
import { lineChart } from '../components/line_chart.js';
import { showScanned } from '../components/panel.js';
import { keepLoaded } from '../components/refresh.js';
import { countCell, pagedTable } from '../components/tables.js';
import { el, replace } from '../core/dom.js';
import { count, inSeconds, labelText, percent, perSecond, short } from '../core/format.js';
import { finished, identityOf, queryMetrics, SERVICE, stepOf, valuesBy } from '../core/metrics.js';
import { allowed, rangeNote } from '../core/time_range.js';
import { atLeast, tokens } from '../core/traceql.js';
import { between, go } from '../core/url_state.js';
import { builder } from './builder.js';
import { resultKey } from './columns.js';
import { comparisonView } from './compared_values.js';
import { distributionView } from './distribution.js';
import { inSameSpan } from './filters.js';
import { isPresent, similarKeys, unitHint } from './hints.js';
import { chartOf, chartQuery, failureCounts, failureShares, isDuration, MEASURES, operandsOf, spansOfSeries, valuesOf } from './metrics_query.js';

const CURVES_MAX = 20;
/** A metrics query may scan its whole window. */
const REFRESH_MS = 30_000;

/**
 * Draws an answer. `totals` has the value of each series over the whole window.
 * @typedef {{ element: import('../core/dom.js').Child, show: (totals: Series[], curves: Measured, scope: Scope, stepMs: number) => void }} SeriesView
 */

/** The unit of a query's values. Arithmetic between series has none. @param {string} query */
export function formatOf(query) {
  if (chartOf(query)?.measure === 'failures') return percent;
  const words = tokens(query).map(({ text }) => text);
  const at = words.findIndex((word) => /^(rate|\w+_over_time)$/.test(word));
  if (words.slice(at).some((word) => '*/^'.includes(word)) || /^[\s(]*\d/.test(query)) return short;
  if (words[at] === 'rate') return perSecond;
  return !/^(histogram|count_distinct)_/.test(words[at]) && isDuration(words[at + 2]) ? inSeconds : short;
}

/** The values of a series' keys, and its percentile. Pure. @param {Pick<Series, 'labels'>} series */
export function nameOf({ labels }) {
  const named = Object.entries(labels).filter(([key]) => !key.startsWith('__'));
  return named.map(([key, value]) => (key === 'p' ? `p${Number((100 * value).toFixed(4))}` : labelText(value))).join(', ');
}

/** @param {string} q @param {Operand} operand @param {Scope} scope @returns {SeriesView} */
function curvesView(q, operand, scope) {
  const format = formatOf(q);
  const title = MEASURES[chartOf(q)?.measure ?? '']?.[0] ?? 'Value';
  const isCount = operand.name === 'count_over_time' && operandsOf(q).length === 1 && !tokens(q).some(({ text }) => '*/^+'.includes(text));
  const isUpperBound = /^(quantile|max)_/.test(operand.name) && format === inSeconds;
  /** Without spans, these measures are 0 and not unknown. */
  const isZeroInGaps = /^(rate|count_|sum_)/.test(operand.name) && operandsOf(q).length === 1;
  /** @type {Map<unknown, () => string>} */
  let spansByLine = new Map();
  const plot = lineChart('Series over time', format, (from, to, value = 0, line) => {
    const own = spansByLine.get(line)?.() ?? operand.spans;
    go(scope.searchOf(isUpperBound && value > 0 ? inSameSpan(own, atLeast(operand.values[0], value)) : own, between(from, to)));
  });
  const table = pagedTable('values', {}, CURVES_MAX, 'No series: nothing in this window matches.');
  const note = el('p.soft.range');
  return {
    element: [el('div.series', plot.element), table.element, note],
    show(totals, { series, ends }, counted) {
      const values = valuesBy(totals, identityOf);
      const isByService = operand.keys.join() === SERVICE && operand.values.length < 3;
      const all = series
        .map((one) => ({
          name: nameOf(one) || title,
          spans: () => spansOfSeries(operand, one.labels, series),
          points: isZeroInGaps ? one.points.map((point) => point ?? 0) : one.points,
          value: values.get(identityOf(one)),
        }))
        .sort((a, b) => (b.value ?? 0) - (a.value ?? 0));
      const drawn = all.slice(0, CURVES_MAX);
      const colours = isByService ? lineColours(drawn.map(({ name }) => name)) : drawn.map((_, at) => colourAt(at));
      const lines = drawn.map((one, at) => Object.assign(one, { colour: colours[at] }));
      spansByLine = new Map(lines.map((line) => [line, line.spans]));
      plot.show(lines, ends);
      const rows = all.map(({ name, spans, value }, at) => () => [
        el('a.cut.plain', { href: counted.searchLink(spans()), title: name }, tone(lines[at]?.colour ?? 'transparent'), name),
        value === undefined ? '–' : isCount ? countCell(counted, spans(), value) : format(value),
      ]);
      table.show(rows, { [operand.keys.join(', ') || 'Series']: '', 'Whole range': 'number' });
      replace(note, all.length > CURVES_MAX && `The chart has the ${CURVES_MAX} largest of ${count(all.length)}.`);
    },
  };
}

/** Says which fields of a chart no span has, and proposes others. @param {import('./metrics_query.js').Chart} chart @param {Series[]} series @param {Scope} scope */
function absentFields(chart, series, scope) {
  const { keys, field } = chart;
  /** @param {string} absent @param {(other: string) => Partial<typeof chart>} changes */
  const hint = async (absent, changes) =>
    !(await isPresent(chart.spans, absent, scope)) && el('p.partial.hint', `None of these spans has ${resultKey(absent)}. `, await similarKeys(absent, scope, (other) => go(scope.addressOf({ q: chartQuery({ ...chart, ...changes(other) }) }))));
  /** @param {number} at */
  const isAbsent = (at) => series.length > 0 && series.every(({ labels }) => (valuesOf(keys, labels)[at][1] ?? 'nil') === 'nil');
  const ofKeys = keys.flatMap((key, at) => (isAbsent(at) ? hint(key, (other) => ({ keys: keys.with(at, other) })) : []));
  const lacksField = field.includes('.') && series.length === 0;
  return Promise.all(lacksField ? [hint(field, (other) => ({ field: other }))] : ofKeys);
}

/** @param {HTMLElement} root @param {string} q @param {Scope} scope @param {typeof import('../components/error_view.js').errorView} explain */
export function showSeries(root, q, scope, explain) {
  const [operand = { spans: '{ }', name: '', values: [], keys: [] }, ...others] = operandsOf(q);
  const chart = chartOf(q);
  const isComparison = operand.name === 'compare';
  const isDistribution = operand.name === 'histogram_over_time' && others.length === 0;
  const view = isComparison ? comparisonView(operand) : isDistribution ? distributionView(operand, scope, nameOf, chart) : curvesView(q, operand, scope);
  const notes = el('div.range');
  const content = el('div.part.answer', view.element);

  /** A refresh keeps the whole answer on the screen, and shows no previews. */
  let hasAnswer = false;

  /** @type {typeof queryMetrics} */
  async function measured(query, when, step, exemplars, onPreview) {
    if (chart?.measure !== 'failures') return queryMetrics(query, when, step, exemplars, onPreview);
    const counts = await queryMetrics(failureCounts(chart), when, step, exemplars, (soFar, percent) => onPreview?.(failureShares(soFar, chart.keys), percent));
    return failureShares(counts, chart.keys);
  }

  /** @param {Scope} asked @param {OnProgress} onProgress @param {string} [note] */
  async function loadIn(asked, onProgress, note) {
    const { params, seconds } = asked.window;
    const [askedMs, step] = [Date.now(), stepOf(seconds, 120)];
    const scans = isComparison ? 1 : 2;
    /** @param {Series[]} [values] Those of the whole range, once their scan has ended @returns {Parameters<typeof queryMetrics>[4]} */
    const preview = (values) => (soFar, percent) => {
      showScanned(onProgress, Math.floor((percent + (values ? 100 : 0)) / scans));
      if (hasAnswer || soFar.series.length === 0 || (isDistribution && !values)) return;
      view.show(values ?? soFar.series, soFar, asked, step * 1000);
      replace(notes, el('p.partial', { role: 'status' }, 'Partial: these numbers are of the spans that have been scanned so far.'));
    };
    const totals = await measured(q, params, undefined, 0, preview());
    const curves = isComparison ? totals : await measured(q, params, step, 0, preview(totals.series));
    hasAnswer = true;
    const isTotal = /^(count|sum)_/.test(operand.name) && others.length === 0;
    view.show(totals.series, isTotal ? finished(curves, askedMs) : curves, asked, step * 1000);
    const hints = chart && !isComparison ? await absentFields(chart, totals.series, asked) : [];
    replace(notes, !!note && el('p.soft', note), hints, adviceNote(curves.advice));
    return [totals.lack, curves.lack];
  }
  // Only the node knows whether it can answer this query over a long range.
  const load = (/** @type {OnProgress} */ onProgress) =>
    loadIn(scope, onProgress).catch((error) => {
      const note = rangeNote('This query', scope.window);
      if (error.status !== 400 || !note) throw error;
      return loadIn(scope.during(allowed(scope.window)), onProgress, note);
    });
  const alerts = keepLoaded(scope, content, load, { leastMs: REFRESH_MS, explain });
  replace(root, chart && builder(chart, scope), unitHint(q), alerts, notes, content, !!scope.state.start && changesLine(loadFindings(scope.window)));
}
