/** Client of the metrics API, and sums over its series. A sample covers the interval that ends at its time. */

import { fetchJson } from './api_client.js';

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
 * @returns {Promise<Measured & { lack: string, exemplars: { labels: Series['labels'], value?: number, timestampMs: string }[] }>}
 */
export async function queryMetrics(q, when, step, exemplars = 0) {
  const answer = await fetchJson(`/api/metrics/query${step ? '_range' : ''}`, { q, ...when, step: step && `${step}s`, exemplars });
  // The API reads `exemplars=0` as its default.
  /** @type {any[]} */
  const examples = ((exemplars && answer.series) || []).flatMap((/** @type {any} */ one) => one.exemplars ?? []);
  return { ...measured(answer), lack: answer.lack, exemplars: examples.map((one) => ({ ...one, labels: labelsOf(one.labels) })) };
}

/** Long integers are `BigInt`s, since they are often ids; arrays are `NaN`. @param {{ key: string, value?: any }[]} labels */
const labelsOf = (labels) =>
  Object.fromEntries(
    labels.map(({ key, value: { stringValue, doubleValue, boolValue, intValue } = {} }) => [
      key,
      stringValue ?? doubleValue ?? boolValue ?? (intValue?.length > 15 ? BigInt : Number)(intValue),
    ]),
  );

/**
 * @param {{ series?: { labels?: { key: string, value?: any }[], samples?: { timestampMs: string, value?: number }[], value?: number }[] }} answer
 * @returns {Measured}
 */
export function measured({ series = [] }) {
  /** @type {number[]} */
  let ends = [];
  const all = series.map(({ labels = [], samples = [], value }) => {
    if (samples.length > ends.length) ends = samples.map(({ timestampMs }) => Number(timestampMs));
    return { labels: labelsOf(labels), value, points: samples.map(({ value }) => value) };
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

/** The labels that identify an operation. */
export const BY_OPERATION = 'by (resource.service.name, name)';
export const operationOf = keyOf('resource.service.name', 'name');

/** @param {Series[]} series @param {Key} key */
export const valuesBy = (series, key) => new Map(series.map((one) => [key(one), one.value ?? 0]));

/** Whether an answer is partial because of `metrics_series_max`. @param {string} lack */
export const hasTooManySeries = (lack) => lack.includes('metrics_series_max');

/** The sum of instant values. @param {Series[]} series */
export const total = (series) => series.reduce((sum, { value = 0 }) => sum + value, 0);

/** @param {Series[]} series grouped by status */
export const failedOf = (series) => series.filter(({ labels }) => labels.status === 'error');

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

/**
 * Rates without the false slopes at the edges of a window: its first and last intervals are only partly covered, but are
 * divided by the full step. The last one is extrapolated once a third or a minute of it is over; the others are left out.
 * @param {Measured} measured
 * @param {number} fromMs where the window begins
 * @param {number} toMs where it ends, or now
 * @param {boolean} [areRates] False for percentiles, which need no extrapolation
 * @returns {Measured}
 */
export function trimmed({ series, ends }, fromMs, toMs, areRates = true) {
  const step = (ends[1] ?? 0) - (ends[0] ?? 0);
  const first = ends.findIndex((end) => end - step >= fromMs - 1000);
  const part = (toMs - ((ends.at(-1) ?? 0) - step)) / step;
  const last = part < 1 / 3 && part * step < 60_000 ? ends.length - 1 : ends.length;
  if (first < 0 || last - first < 3) return { series, ends };
  /** @param {number | undefined} point @param {number} at */
  const scale = (point, at) => (areRates && point && part < 1 && at === ends.length - 1 ? point / part : point);
  return { series: series.map((one) => ({ ...one, points: one.points.map(scale).slice(first, last) })), ends: ends.slice(first, last) };
}
