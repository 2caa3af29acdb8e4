/** The three charts of requests: rate, errors and percentiles. A click on one searches the requests of that moment. */

/** @import { Mark } from '../components/line_chart.js' */
/** @import { Rates } from '../core/requests.js' */
/** @import { Window } from '../core/url_state.js' */
import { lineChart } from '../components/line_chart.js';
import { panel } from '../components/panel.js';
import { failures, refresh } from '../components/tables.js';
import { el, replace } from '../core/dom.js';
import { inSeconds, perSecond } from '../core/format.js';
import { sum, total } from '../core/metrics.js';
import { FAILURE, loadPercentiles } from '../core/requests.js';
import { atLeast, withFilter } from '../core/traceql.js';
import { between, go, read, windowOf } from '../core/url_state.js';

const PERCENTILES = ['p50', 'p95', 'p99'];

/** @param {string} label @param {(value: number) => string} format @param {(value?: number) => string} condition that a click searches */
function card(label, format, condition) {
  const head = el('h2', label);
  const chart = lineChart(`${label} over time`, format, (from, to, value) =>
    go({ q: withFilter(self.filter, condition(value)), ...between(from, to) }),
  );
  const self = { ...chart, head, filter: '{ }' };
  return self;
}

/**
 * @param {string[]} filters The percentiles are those of the first that has spans
 * @param {() => Promise<Window>} range
 * @param {(show: (requests: Rates, judged: Rates, calls: Rates, title?: string) => void) => Promise<string[]>} loadRates `judged`: the
 *   requests whose errors are drawn
 * @param {(filter: string, seconds: number[]) => void} [onPercentiles]
 */
export function requestCharts(filters, range, loadRates, onPercentiles) {
  const rate = card('Requests', perSecond, () => '');
  const errors = card('Errors', perSecond, () => FAILURE);
  const times = card('Percentiles', inSeconds, (value) => (value === undefined ? '' : atLeast('duration', value)));

  const rates = panel('card', [rate.head, rate.element], () =>
    loadRates((requests, judged, calls, title = 'Requests') => {
      [rate.filter, errors.filter] = [requests.filter, judged.filter];
      replace(rate.head, `${title} `, el('strong', perSecond(total(requests.all))));
      refresh(errors.head, 'Errors ', el('strong', failures(judged)), '  Failed calls ', el('strong', failures(calls)));
      rate.show([{ name: '', points: sum(requests.all, requests.ends.length), class: 'accent' }], requests.ends);
      errors.show([{ name: '', points: sum(judged.failed, judged.ends.length), class: 'failed' }], judged.ends);
    }),
  );
  const percentiles = panel('card', [times.head, times.element], async () => {
    const { filter, lines, ends, values, lacks } = await loadPercentiles(filters, await range());
    times.filter = filter;
    replace(
      times.head,
      PERCENTILES.map((name, at) => [el(`span.${name}`, name), ' ', el('strong', inSeconds(values[at]) || '–'), '  ']),
    );
    times.show(
      lines.map(({ points }, at) => ({ name: PERCENTILES[at], points, class: PERCENTILES[at] })),
      ends,
    );
    onPercentiles?.(filter, values);
    return lacks;
  });

  /** The onset of an alert is always marked. @param {Mark[]} marks */
  function mark(marks) {
    const { onset } = windowOf(read());
    for (const one of [rate, errors, times]) one.mark(onset ? [...marks, { ms: onset * 1000, text: 'onset', class: 'error' }] : marks);
  }
  mark([]);
  const element = el('div.cards', rates.element, el('section.card', errors.head, errors.element), percentiles.element);
  return { element, panels: [rates, percentiles], mark };
}
