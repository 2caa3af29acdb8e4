/** The three charts of requests: rate, errors and percentiles. A click on one searches the requests of that moment. */

/** @import { Mark } from '../components/line_chart.js' */
/** @import { Counts, Curves, Share } from '../core/counts.js' */
import { lineChart } from '../components/line_chart.js';
import { failures, refresh } from '../components/tables.js';
import { endsOf, ratesOf } from '../core/counts.js';
import { el, replace } from '../core/dom.js';
import { inSeconds, perSecond } from '../core/format.js';
import { FAILURE } from '../core/requests.js';
import { atLeast, withFilter } from '../core/traceql.js';
import { between, go, read, windowOf } from '../core/url_state.js';

const PERCENTILES = /** @type {const} */ (['p50', 'p95', 'p99']);

/** @param {string} label @param {(value: number) => string} format @param {(value?: number) => string} condition that a click searches */
function card(label, format, condition) {
  const head = el('h2', label);
  const chart = lineChart(`${label} over time`, format, (from, to, value) =>
    go({ q: withFilter(self.filter, condition(value)), ...between(from, to) }),
  );
  const self = { ...chart, head, filter: '{ }' };
  return self;
}

/** @typedef {{ curves: Curves | null, filter: string }} Requests */

export function requestCharts({ hasCalls = true } = {}) {
  const rate = card('Requests', perSecond, () => '');
  const errors = card('Errors', perSecond, () => FAILURE);
  const times = card('Percentiles', inSeconds, (value) => (value === undefined ? '' : atLeast('duration', value)));

  const [failedRequests, failedCalls] = [el('strong'), el('strong')];
  replace(errors.head, 'Errors ', failedRequests, hasCalls && ['  Failed calls ', failedCalls]);

  /** @param {Counts} counts @param {Requests} requests @param {Requests} judged The requests whose errors are drawn */
  function show(counts, { curves, filter }, judged, title = 'Requests') {
    const ends = endsOf(counts, curves?.counts ?? []);
    [rate.filter, errors.filter, times.filter] = [filter, judged.filter, filter];
    replace(rate.head, `${title} `, el('strong', perSecond((curves?.count ?? 0) / (counts.end - counts.start))));
    refresh(failedRequests, failures(judged.curves, judged.filter));
    replace(
      times.head,
      PERCENTILES.map((name) => [el(`span.${name}`, name), ' ', el('strong', curves ? inSeconds(curves[name]) : '–'), '  ']),
    );
    rate.show([{ name: 'Requests', points: ratesOf(counts, curves?.counts ?? []), class: 'accent' }], ends);
    errors.show([{ name: 'Failed requests', points: ratesOf(counts, judged.curves?.failures ?? []), class: 'failed' }], ends);
    // The few requests of a step that has just begun would look like a recovery.
    const [before = 0, last = before] = curves?.counts.slice(-2) ?? [];
    const shown = ends.length - Number(last < before / 4 && ends.length - (counts.end - counts.start) / counts.step > 0.75);
    times.show(
      PERCENTILES.map((name) => ({
        name,
        points: (curves?.[`${name}s`] ?? []).map((seconds, at) => (at < shown ? (seconds ?? undefined) : undefined)),
        class: name,
      })),
      ends,
    );
  }

  /** @param {Share} calls @param {string} filter */
  const showCalls = (calls, filter) => refresh(failedCalls, failures(calls, filter));

  /** The onset of an alert is always marked. @param {Mark[]} marks */
  function mark(marks) {
    const { onset } = windowOf(read());
    for (const one of [rate, errors, times]) one.mark(onset ? [...marks, { ms: onset * 1000, text: 'onset', class: 'error' }] : marks);
  }
  mark([]);
  const element = el('div.cards', ...[rate, errors, times].map((one) => el('section.card', one.head, one.element)));
  return { element, show, showCalls, mark };
}
