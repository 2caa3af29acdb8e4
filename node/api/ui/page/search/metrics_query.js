/** Writes the metrics queries of the query builder, and takes any metrics query apart. Pure. */

import { FAILURE } from '../core/requests.js';
import { labelIs, split, textOf, tokens } from '../core/traceql.js';
import { inSameSpan } from './filters.js';

/** @typedef {{ spans: string, measure: string, field: string, keys: string[] }} Chart `field`: what is measured, if not the spans themselves */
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
  heatmap: ['Heatmap', 'histogram_over_time(FIELD)'],
  differences: ['Differences of failures', `compare({ ${FAILURE} })`],
};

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

/** The spans of one series. Of a quotient, they are those of its dividend. @param {Operand} operand @param {import('../core/metrics.js').Series['labels']} labels */
export function spansOfSeries({ spans, keys }, labels) {
  const named = Object.keys(labels).filter((name) => name !== 'p' && !name.startsWith('__'));
  // The node may spell a key otherwise than the query does, and leaves out one without a value.
  const conditions = named.length === keys.length ? named.map((name) => labelIs(name, labels[name])) : keys.map((key) => labelIs(key, labels[key]));
  return conditions.reduce(inSameSpan, spans);
}
