/**
 * The three charts of requests or calls: rate, errors and percentiles, on request with those of last week. A click on one searches the
 * spans of that moment.
 */

/** @import { Line, Mark } from '../components/line_chart.js' */
/** @import { Counts, Curves } from '../core/counts.js' */
/** @import { Scope } from '../core/scope.js' */
import { lineChart } from '../components/line_chart.js';
import { panel } from '../components/panel.js';
import { failures } from '../components/tables.js';
import { endsOf, ratesOf, spansOf } from '../core/counts.js';
import { button, el, replace, set } from '../core/dom.js';
import { inSeconds, perSecond } from '../core/format.js';
import { FAILURE } from '../core/requests.js';
import { settings } from '../core/settings.js';
import { atLeast, withFilter } from '../core/traceql.js';
import { between, go, read } from '../core/url_state.js';
import { aligned, loadLastWeek } from './last_week.js';

const PERCENTILES = /** @type {const} */ (['p50', 'p95', 'p99']);

/**
 * @param {Scope} scope
 * @param {string} label
 * @param {(value: number) => string} format
 * @param {(value?: number) => string} condition that a click searches
 */
function card(scope, label, format, condition) {
  const head = el('h2', label);
  const chart = lineChart(`${label} over time`, format, (from, to, value) =>
    go(scope.searchOf(withFilter(self.filter, condition(value)), between(from, to))),
  );
  const self = { ...chart, head, filter: '{ }' };
  return self;
}

/**
 * @typedef {object} Charted
 * @property {Counts} counts
 * @property {'all' | 'roots'} [of] The set of curves that all three charts show
 * @property {string} [title]
 */

const wantsLastWeek = () => read().overlay === 'week';

/** The steps whose percentiles are drawn. The few requests of a step that has just begun would look like a recovery. @param {Counts} counts @param {number[]} points */
function settledSteps({ start, end, step }, points) {
  const [before = 0, last = before] = points.slice(-2);
  const hasJustBegun = points.length - (end - start) / step > 0.75;
  return points.length - Number(hasJustBegun && last < before / 4);
}

/**
 * @param {Parameters<typeof loadLastWeek>[0]} by The counts that `load` gets, which are loaded for last week too
 * @param {Scope} scope
 * @param {() => Promise<Charted>} load
 */
export function chartsPanel(by, scope, load) {
  const noun = by === 'call' ? 'Calls' : 'Requests';
  const rate = card(scope, noun, perSecond, () => '');
  const errors = card(scope, 'Errors', perSecond, () => FAILURE);
  const times = card(scope, 'Percentiles', inSeconds, (value) => (value === undefined ? '' : atLeast('duration', value)));
  const failedShare = el('strong');
  const failedCalls = el('strong');
  replace(errors.head, 'Errors ', failedShare, by === 'service' && ['  Failed calls ', failedCalls]);
  const toggle = button('Overlay last week', () => go({ ...read(), overlay: wantsLastWeek() ? null : 'week' }, { push: false }), { class: 'more' });
  const note = el('span.soft');
  /** Last week's counts stay drawn while a refresh loads them again. @type {Counts | undefined} */
  let earlier;

  /** @param {Charted} charted */
  function draw({ counts, of = 'all', title = noun }) {
    const curves = counts[of];
    const filter = curves ? spansOf(curves) : scope.spans;
    const ends = endsOf(counts, curves?.counts ?? []);
    const lastWeek = wantsLastWeek() ? earlier : undefined;
    /**
     * A line, and the same line of last week.
     * @param {Omit<Line, 'points'>} line
     * @param {(counts: Counts, curves: Curves) => (number | null)[]} pointsOf
     * @returns {Line[]}
     */
    function linesOf(line, pointsOf) {
      const past = lastWeek?.[of];
      const own = { ...line, points: curves ? pointsOf(counts, curves).map((point) => point ?? undefined) : [] };
      if (!lastWeek || !past || !curves) return [own];
      const points = aligned({ ...counts, length: ends.length }, lastWeek, past.counts, pointsOf(lastWeek, past));
      return [own, { name: `${line.name} last week`, class: `${line.class}.earlier`, points }];
    }
    for (const one of [rate, errors, times]) one.filter = filter;
    replace(rate.head, `${title} `, el('strong', perSecond((curves?.count ?? 0) / (counts.end - counts.start))));
    replace(failedShare, failures(counts.scope, filter, curves));
    replace(
      times.head,
      PERCENTILES.map((name) => [el(`span.${name}`, name), ' ', el('strong', curves ? inSeconds(curves[name]) : '–'), '  ']),
    );
    rate.show(linesOf({ name: noun, class: 'accent' }, (steps, own) => ratesOf(steps, own.counts)), ends);
    errors.show(linesOf({ name: `Failed ${noun.toLowerCase()}`, class: 'failed' }, (steps, own) => ratesOf(steps, own.failures)), ends);
    /** @param {typeof PERCENTILES[number]} name */
    const percentileLines = (name) =>
      linesOf({ name, class: name }, (steps, own) => {
        const settled = settledSteps(steps, own.counts);
        return own[`${name}s`].map((seconds, at) => (at < settled ? seconds : null));
      });
    times.show(PERCENTILES.flatMap(percentileLines), ends);
    const isAbsent = lastWeek && !lastWeek[of];
    replace(note, isAbsent && `No ${noun.toLowerCase()} are stored for this time last week. Traces are kept for ${settings.retention}.`);
  }

  const cards = el('div.cards', ...[rate, errors, times].map((one) => el('section.card', one.head, one.element)));
  const charts = panel('', [cards, el('div.tools.overlay', note, toggle)], async () => {
    const charted = await load();
    draw(charted);
    if (!wantsLastWeek()) return [charted.counts.lack];
    earlier = await loadLastWeek(by, charted.counts);
    draw(charted);
    return [charted.counts.lack, earlier.lack && `last week: ${earlier.lack}`];
  });

  /** The onset of an alert is always marked. @param {Mark[]} marks */
  function mark(marks) {
    const { onset } = scope.window;
    for (const one of [rate, errors, times]) one.mark(onset ? [...marks, { ms: onset * 1000, text: 'onset', class: 'error' }] : marks);
  }
  mark([]);
  set(toggle, { 'aria-pressed': wantsLastWeek() });

  return Object.assign(charts, {
    mark,
    /** @param {Counts} calls */
    showCalls: (calls) => replace(failedCalls, failures(calls.scope, spansOf(calls.allCallers), calls.allCallers)),
    /** Follows the URL's choice of the overlay. */
    update() {
      if (toggle.ariaPressed === String(wantsLastWeek())) return;
      set(toggle, { 'aria-pressed': wantsLastWeek() });
      charts.load();
    },
  });
}
