/** Adjusts a window of time to the node's limits and to the data that exists. */

/** @import { State, Window } from './url_state.js' */
import { fetchJson } from './api_client.js';
import { inSeconds } from './format.js';
import { queryMetrics, stepOf } from './metrics.js';
import { settings } from './settings.js';
import { queryOf, seeksWords } from './traceql.js';
import { edges, windowOf } from './url_state.js';

/** A window with spans in its first five minutes is not fitted. */
const PROBE_SECONDS = 300;
const FIT_STEP_SECONDS = 2;
/** Long ranges are answered in multiples of five minutes. */
const SUMMARY_STEP = 300;

/**
 * The newest part of a window that the node scans for this kind of query; the same object if all of it is allowed.
 * @param {Window} window
 * @param {'search' | 'metrics'} [kind]
 * @returns {Window}
 */
export const allowed = (window, kind = 'metrics') => newestOf(window, settings[`${kind}_range_max_seconds`]);

/** @param {Window} window @param {number} seconds @returns {Window} */
export function newestOf(window, seconds) {
  if (window.seconds <= seconds) return window;
  const end = Number(window.params.end);
  return { ...window, seconds, params: window.isLive ? { since: `${seconds}s` } : { start: end - seconds, end } };
}

/** The window of a search whose URL names none. Whole words have an index, and get the whole retention. @param {string} [q] */
export function searchWindow(q = '') {
  if (!seeksWords(queryOf(q))) return '1h';
  const minutes = Math.floor(settings.search_range_max_seconds / 60);
  return minutes % 1440 === 0 || minutes > 999_999 ? `${Math.ceil(minutes / 1440)}d` : `${minutes}m`;
}

/** The step of a chart, in seconds. @param {Window} range */
export const stepIn = (range) =>
  allowed(range) === range ? stepOf(range.seconds, 40) : Math.max(stepOf(range.seconds, 180), SUMMARY_STEP);

/**
 * A note on the part of the window that `allowed` keeps; empty if it keeps all.
 * @param {string} subject
 * @param {Window} window
 * @param {'search' | 'metrics'} [kind]
 */
export function rangeNote(subject, window, kind) {
  const part = allowed(window, kind);
  return part === window ? '' : `${subject}: only the newest ${inSeconds(part.seconds)} of these ${inSeconds(window.seconds)}. `;
}

/**
 * The default window without the empty time before the first span, for charts and rates. `undefined` if the user chose the
 * window, or spans fill it. The end stays at the present, so that an outage is visible.
 * @param {State} state
 * @returns {Promise<Window | undefined>}
 */
export async function fitted(state) {
  if (state.since || state.start) return undefined;
  const window = windowOf(state);
  const from = Math.floor(edges(window)[0] / 1000);
  const { traces } = await fetchJson('/api/search', { q: '{ }', limit: 1, spss: 1, start: from, end: from + PROBE_SECONDS });
  if (traces?.length) return undefined;
  const { series, ends, lack } = await queryMetrics('{ } | count_over_time()', window.params, FIT_STEP_SECONDS);
  const first = series[0]?.points.findIndex(Boolean) ?? -1;
  if (first < 0 || lack) return undefined;
  const [start, end] = [ends[first] / 1000 - FIT_STEP_SECONDS, ends[ends.length - 1] / 1000];
  return { params: { start, end }, seconds: end - start, isLive: false };
}
