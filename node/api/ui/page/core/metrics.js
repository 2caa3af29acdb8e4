/** Client of the metrics API, and sums over its series. A sample covers the interval that ends at its time. */

import { fetchJson } from './api_client.js';
import { percentOf } from './previews.js';
import { scalarOf } from './traceql.js';
import { edges, windowOf } from './url_state.js';

export const SERVICE = 'resource.service.name';

/**
 * @typedef {object} Series
 * @property {Record<string, any>} labels
 * @property {number} [value] Of an instant query
 * @property {(number | undefined)[]} points Of a query over a range; `undefined`: no value
 */

/** @typedef {{ series: Series[], ends: number[] }} Measured `ends`: Unix milliseconds of the points */

/**
 * @param {string} q
 * @param {Record<string, string | number>} when
 * @param {number} [step] seconds; without it there is one value for the whole window
 * @param {number} [exemplars] The most to return
 * @param {(soFar: Measured, percent: number) => void} [onPreview] Gets the series of the spans that a long query has scanned
 * @returns {Promise<Measured & { lack: string, codes: string[], advice: string | null, exemplars: { labels: Series['labels'], value?: number, timestampMs: string }[] }>}
 */
export async function queryMetrics(q, when, step, exemplars = 0, onPreview) {
  // The API reads `exemplars=0` as its default, which costs reads.
  const params = { q, ...when, step: step && `${step}s`, exemplars: exemplars || 'false' };
  const range = edges(windowOf(Object.fromEntries(Object.entries(when).map(([name, value]) => [name, String(value)]))));
  /** The node may choose a longer step, which only its final answer tells. @param {any} answer */
  const read = (answer) => measured(answer, step ? { stepMs: 1000 * (answer.stepSeconds || step), range } : undefined);
  const show = onPreview && ((/** @type {any} */ preview) => onPreview(read(preview), percentOf(preview)));
  const answer = await fetchJson(`/api/metrics/query${step ? '_range' : ''}`, params, undefined, show);
  /** @type {any[]} */
  const examples = ((exemplars && answer.series) || []).flatMap((/** @type {any} */ one) => one.exemplars ?? []);
  return {
    ...read(answer),
    lack: answer.lack,
    codes: answer.codes,
    advice: answer.advice,
    exemplars: examples.map((one) => ({ ...one, labels: labelsOf(one.labels) })),
  };
}

/** @typedef {{ stepMs: number, range: [fromMs: number, toMs: number] }} Steps */

/**
 * The ends of all steps of a range. A percentile has no sample in a step without spans, and charts draw their points at equal distances.
 * @param {number[]} sampled Ascending, and not empty @param {Steps} steps
 */
function allEnds(sampled, { stepMs, range: [fromMs, toMs] }) {
  const [first, last] = [sampled[0], sampled[sampled.length - 1]];
  // The node ends the last sample of a percentile at the present, within its step.
  const aligned = sampled.length > 1 ? first : Math.ceil(first / stepMs) * stepMs;
  const start = aligned - stepMs * Math.max(0, Math.floor((aligned - fromMs) / stepMs) - 1);
  const steps = Math.max(Math.ceil((last - start) / stepMs), Math.floor((toMs - start) / stepMs));
  return Array.from({ length: steps + 1 }, (_, at) => start + at * stepMs);
}

/** @param {{ key: string, value?: any }[]} labels @returns {Series['labels']} */
const labelsOf = (labels) => Object.fromEntries(labels.map(({ key, value }) => [key, scalarOf(value)]));

/**
 * @param {{ series?: { labels?: { key: string, value?: any }[], samples?: { timestampMs: string, value?: number }[], value?: number }[] }} answer
 * @param {Steps} [steps]
 * @returns {Measured}
 */
export function measured({ series = [] }, steps) {
  const times = new Set(series.flatMap(({ samples = [] }) => samples.map(({ timestampMs }) => Number(timestampMs))));
  const sampled = [...times].sort((a, b) => a - b);
  const ends = steps && sampled.length > 0 ? allEnds(sampled, steps) : sampled;
  /** @param {number} ms */
  const endOf = (ms) => (steps ? ends[Math.ceil((ms - ends[0]) / steps.stepMs)] : ms);
  const all = series.map(({ labels = [], samples = [], value }) => {
    // JSON leaves out a value of 0.
    const byTime = new Map(samples.map(({ timestampMs, value = 0 }) => [endOf(Number(timestampMs)), value]));
    return { labels: labelsOf(labels), value, points: ends.map((end) => byTime.get(end)) };
  });
  return { series: all, ends };
}

/** @typedef {(series: Pick<Series, 'labels'>) => string} Key */

/**
 * A grouping key from the values of these labels.
 * @param {...string} names
 * @returns {Key}
 */
export const keyOf =
  (...names) =>
  ({ labels }) =>
    names.map((name) => labels[name] ?? '').join('\n');

/** A key that differs for any two series, also if their labels read the same. @type {Key} */
export const identityOf = ({ labels }) => JSON.stringify(Object.entries(labels).map(([name, value]) => [name, typeof value, String(value)]));

/** The first of these labels that has a value, with its text; both are empty without any. @param {Series['labels']} labels @param {string[]} names */
export function firstLabel(labels, names) {
  const name = names.find((one) => !['nil', ''].includes(labels[one] ?? ''));
  return name ? [name, String(labels[name])] : ['', ''];
}

/** The labels that identify an operation. */
export const BY_OPERATION = 'by (resource.service.name, name)';
export const operationOf = keyOf('resource.service.name', 'name');

/** @param {Series[]} series @param {Key} key */
export const valuesBy = (series, key) => new Map(series.map((one) => [key(one), one.value ?? 0]));

/** The sum of instant values. @param {Series[]} series */
export const total = (series) => series.reduce((sum, { value = 0 }) => sum + value, 0);

/** @param {Series[]} series grouped by status */
export const failedOf = (series) => series.filter(({ labels }) => labels.status === 'error' || String(labels['span:failed']) === 'true');

const STEPS = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200, 86400];

/**
 * The step in seconds that divides a window into about `count` intervals.
 * @param {number} seconds
 * @param {number} [count]
 * @returns {number}
 */
export const stepOf = (seconds, count = 30) => STEPS.find((step) => step * count >= seconds) ?? 86400;

/**
 * The sum of several series, point by point.
 * @param {Series[]} series
 * @param {number} length
 * @returns {number[]}
 */
export function sum(series, length) {
  return Array.from({ length }, (_, at) => series.reduce((total, { points }) => total + (points[at] ?? 0), 0));
}

/**
 * The sum of all points.
 * @param {Pick<Series, 'points'>} series
 */
export const totalOf = ({ points }) => points.reduce((/** @type {number} */ total, point) => total + (point ?? 0), 0);

/** @param {Measured} measured @param {number} first @param {number} [end] @returns {Measured} */
const sliced = ({ series, ends }, first, end) => ({
  series: series.map((one) => ({ ...one, points: one.points.slice(first, end) })),
  ends: ends.slice(first, end),
});

/**
 * Leaves out the steps that end after `nowMs`, whose counts and sums are not yet complete.
 * @param {Measured} measured
 * @param {number} nowMs
 */
export const finished = (measured, nowMs) => sliced(measured, 0, measured.ends.findLastIndex((end) => end <= nowMs) + 1);
