/** The query builder: a measure, a filter and the keys to group by. Each choice writes the TraceQL of the address, which is all its state. */

/** @import { Scope } from '../core/scope.js' */
/** @import { Chart } from './metrics_query.js' */
import { attempt } from '../components/error_view.js';
import { attributeInput } from '../components/query_input.js';
import { button, el } from '../core/dom.js';
import { go } from '../core/url_state.js';
import { groupingField } from './breakdown.js';
import { chip, chips } from './facets.js';
import { withTyped } from './filters.js';
import { chartOf, chartQuery, MEASURES, needsField, withMeasure } from './metrics_query.js';

/** The chart of a list's spans, with the choices that the address has kept from an earlier chart. @param {string} spans @param {string} [kept] */
export const chartOfList = (spans, kept = '') => chartQuery({ measure: 'count', field: 'duration', keys: [], ...chartOf(kept), spans });

/** @param {Chart} chart @param {Scope} scope */
export function builder(chart, scope) {
  const { spans, measure, field, keys } = chart;
  const problems = el('div');
  /** @param {Partial<Chart>} changes */
  const change = (changes) => go(scope.addressOf({ q: chartQuery({ ...chart, ...changes }) }));
  /** @type {HTMLSelectElement} */
  const measures = el(
    'select',
    { 'aria-label': 'Measure', onchange: () => change(withMeasure(chart, measures.value)) },
    Object.entries(MEASURES).map(([value, [label]]) => el('option', { value, selected: value === measure }, label)),
  );
  /** @type {HTMLInputElement} */
  const condition = el('input.box', {
    'aria-label': 'Add a filter',
    placeholder: 'service=cart duration>1s',
    onchange: () => condition.value.trim() && change({ spans: withTyped(spans, condition.value) }),
  });
  /** @param {string} key */
  const group = (key) => attempt(problems, async () => change({ keys: [...new Set([...keys, await groupingField(spans, key, scope.window)])] }));
  const choices = chartQuery({ ...chart, spans: '{ }' });
  /** @param {string} list */
  const showList = (list) => go(scope.searchOf(spans, { list, chart: choices === chartOfList('{ }') ? null : choices }));
  /** @param {string} label @param {...import('../core/dom.js').Child} controls */
  const row = (label, ...controls) => [el('span.soft', label), el('div.tools', controls)];
  return el(
    'div.builder',
    row(
      'Measure',
      measures,
      needsField(measure) && ['of ', el('code', field), attributeInput('Another attribute', scope, (chosen) => change({ field: chosen }))],
      el('div.choice', button('Spans', () => showList('spans')), button('Traces', () => showList('traces')), button('Chart', () => {}, { 'aria-pressed': true })),
    ),
    row('Where', chips(spans, (rest) => change({ spans: rest })), condition),
    measure !== 'differences' &&
      row(
        'Group by',
        keys.map((key) => chip(key, key, `Remove the key ${key}`, () => change({ keys: keys.filter((other) => other !== key) }))),
        attributeInput('Add a key', scope, group),
        problems,
      ),
  );
}
