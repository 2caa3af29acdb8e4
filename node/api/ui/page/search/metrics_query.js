/** Writes the metrics queries of the query builder, and takes any metrics query apart. Pure. */

import { identityOf, sum, total } from '../core/metrics.js';
import { FAILURE } from '../core/requests.js';
import { labelAmong, OPTIONAL, split, textOf, tokens } from '../core/traceql.js';
import { inSameSpan } from './filters.js';

/** @typedef {{ spans: string, measure: string, field: string, keys: string[] }} Chart `field`: what is measured, if not the spans themselves */
/** @typedef {import('../core/metrics.js').Series['labels']} Labels */
/** @typedef {{ spans: string, name: string, values: string[], keys: string[] }} Operand One metrics function, with its arguments */

/** By name: the label, and the stage in which `FIELD` stands for the measured field. @type {Record<string, [label: string, stage: string]>} */
export const MEASURES = {
  count: ['Count', 'count_over_time()'],
  rate: ['Rate', 'rate()'],
  failures: ['Share of failures', 'count_over_time()'],
  p50: ['Median', 'quantile_over_time(FIELD, 0.5)'],
  p90: ['90th percentile', 'quantile_over_time(FIELD, 0.9)'],
  p95: ['95th percentile', 'quantile_over_time(FIELD, 0.95)'],
  p99: ['99th percentile', 'quantile_over_time(FIELD, 0.99)'],
  mean: ['Mean', 'avg_over_time(FIELD)'],
  least: ['Minimum', 'min_over_time(FIELD)'],
  most: ['Maximum', 'max_over_time(FIELD)'],
  sum: ['Sum', 'sum_over_time(FIELD)'],
  distinct: ['Distinct values', 'count_distinct_over_time(FIELD)'],
  heatmap: ['Heatmap', 'histogram_over_time(FIELD)'],
  differences: ['Differences of failures', `compare({ ${FAILURE} })`],
};

const FAILED_FIELD = 'span:failed';
const FUNCTION = /^(rate|compare|\w+_over_time)$/;

/** Whether the answer of a query is numbers over time and not traces. @param {string} query */
export const isMetrics = (query) => tokens(query).some(({ text }) => FUNCTION.test(text));

/** @param {string} measure */
export const needsField = (measure) => MEASURES[measure][1].includes('FIELD');

/** @param {string} field */
export const isDuration = (field) => /^((span:|trace:)?duration|traceDuration|(link|span):wait)$/.test(field);

/** @param {Chart} chart */
export function chartQuery({ spans, measure, field, keys }) {
  const by = keys.length > 0 && measure !== 'differences' ? ` by (${keys.join(', ')})` : '';
  const stage = MEASURES[measure][1].replace('FIELD', () => field) + by;
  return measure === 'failures' ? `(${inSameSpan(spans, FAILURE)} | ${stage}) / (${spans} | ${stage})` : `${spans} | ${stage}`;
}

/** @param {string} query @returns {Operand[]} */
export function operandsOf(query) {
  const all = tokens(query);
  /** The position of the first bracket that is not matched, from a token on. @param {number} from @param {1 | -1} way */
  function unmatched(from, way) {
    let at = from;
    for (let depth = 0; all[at]; at += way) {
      depth += way * ({ '(': 1, ')': -1 }[all[at].text] ?? 0);
      if (depth < 0) break;
    }
    return at;
  }
  /** The list in the brackets that open at a token. @param {number} open */
  const listAt = (open) => split(textOf(query, all.slice(open + 1, unmatched(open + 1, 1))), ',');
  return all.flatMap(({ text: name }, at) => {
    if (!FUNCTION.test(name) || all[at - 1]?.text !== '|') return [];
    const after = unmatched(at + 2, 1) + 1;
    const spans = textOf(query, all.slice(unmatched(at - 2, -1) + 1, at - 1));
    return [{ spans, name, values: listAt(at + 1), keys: all[after]?.text === 'by' ? listAt(after + 1) : [] }];
  });
}

/** The choices of the builder that write this query; none if it says more than they can. @param {string} query @returns {Chart | undefined} */
export function chartOf(query) {
  const last = operandsOf(query).at(-1);
  if (!last) return undefined;
  /** @param {string} text */
  const meaningOf = (text) => tokens(text).map((token) => token.text.replace(/^\.(?=\d+$)/, '0.')).join(' ');
  const charts = Object.keys(MEASURES).map((measure) => ({ spans: last.spans, measure, field: (needsField(measure) && last.values[0]) || 'duration', keys: last.keys }));
  return charts.find((chart) => meaningOf(chartQuery(chart)) === meaningOf(query));
}

/** The choices with another measure. Distinct values are those of ids and names, so they keep no field of the other measures. @param {Chart} chart @param {string} measure @returns {Chart} */
export function withMeasure(chart, measure) {
  if (measure === 'distinct' && isDuration(chart.field)) return { ...chart, measure, field: 'trace:id' };
  return { ...chart, measure, field: chart.measure === 'distinct' && measure !== 'distinct' ? 'duration' : chart.field };
}

/** The value of each key in a series, by the field that names it. @param {string[]} keys @param {Labels} labels @returns {[field: string, value: any][]} */
export function valuesOf(keys, labels) {
  const named = Object.keys(labels).filter((name) => name !== 'p' && !name.startsWith('__'));
  // The node may spell a key otherwise than the query does, and leaves out one without a value.
  return (named.length === keys.length ? named : keys).map((name) => [name, labels[name]]);
}

/**
 * The spans of one series. Of a quotient, they are those of its dividend. A measure of an attribute counts only the spans that have it.
 * @param {Operand} operand
 * @param {Labels} labels
 * @param {{ labels: Labels }[]} [all] All series of the answer
 */
export function spansOfSeries({ spans, name, values: [field], keys }, labels, all = []) {
  const conditions = valuesOf(keys, labels).map(([key, value]) => labelAmong(key, value, all.map((one) => one.labels[key])));
  const mayLack = name.endsWith('_over_time') && field !== undefined && tokens(field).length === 1 && OPTIONAL.test(field);
  return [...conditions, ...(mayLack ? [`${field} != nil`] : [])].reduce(inSameSpan, spans);
}

/**
 * The shares of failures, from counts that are also grouped by `span:failed`. The quotient in TraceQL has no value without a failure, so a
 * healthy series would look like one without spans.
 * @template {import('../core/metrics.js').Measured} M
 * @param {M} counts @param {string[]} keys @returns {M}
 */
export function failureShares(counts, keys) {
  /** @param {Labels} labels */
  const ownLabels = (labels) => Object.fromEntries(Object.entries(labels).filter(([key]) => key !== FAILED_FIELD || keys.includes(key)));
  const groups = Map.groupBy(counts.series, ({ labels }) => identityOf({ labels: ownLabels(labels) }));
  /** @param {number} failed @param {number} all */
  const share = (failed, all) => (all > 0 ? failed / all : undefined);
  const series = Array.from(groups.values(), (own) => {
    const failed = own.filter(({ labels }) => String(labels[FAILED_FIELD]) === 'true');
    const failures = sum(failed, counts.ends.length);
    const points = sum(own, counts.ends.length).map((all, at) => share(failures[at], all));
    return { labels: ownLabels(own[0].labels), value: share(total(failed), total(own)), points };
  });
  return { ...counts, series };
}

/** The counts from which `failureShares` computes a chart of failures. @param {Chart} chart */
export const failureCounts = (chart) => chartQuery({ ...chart, measure: 'count', keys: [...new Set([...chart.keys, FAILED_FIELD])] });
