/** The query builder: a measure, a filter and the keys to group by. Each choice writes the TraceQL of the address, which is all its state. */

/** @import { Scope } from '../core/scope.js' */
/** @import { Chart } from './metrics_query.js' */
import { attempt } from '../components/error_view.js';
import { attributeInput } from '../components/query_input.js';
import { button, el } from '../core/dom.js';
import { onlyFilter, queryOf, seeksWords } from '../core/traceql.js';
import { go } from '../core/url_state.js';
import { groupingField } from './breakdown.js';
import { chip, chips } from './facets.js';
import { inSameSpan } from './filters.js';
import { chartQuery, MEASURES, needsField } from './metrics_query.js';

/** The query of the chart that a search begins with. @param {string} spans */
export const firstChart = (spans) => chartQuery({ spans, measure: 'count', field: 'duration', keys: [] });

/** The spans that also meet a typed condition. A value may be in any span of their trace. @param {string} spans @param {string} typed */
function narrowed(spans, typed) {
  const query = queryOf(typed);
  const conditions = onlyFilter(query);
  if (conditions && !seeksWords(query)) return conditions.reduce(inSameSpan, spans);
  return onlyFilter(spans)?.length === 0 ? query : `(${query}) && (${spans}) | ${spans}`;
}

/** @param {Chart} chart @param {Scope} scope */
export function builder(chart, scope) {
  const { spans, measure, field, keys } = chart;
  const problems = el('div');
  /** @param {Partial<Chart>} changes */
  const change = (changes) => go(scope.addressOf({ q: chartQuery({ ...chart, ...changes }) }));
  /** @type {HTMLSelectElement} */
  const measures = el(
    'select',
    { 'aria-label': 'Measure', onchange: () => change({ measure: measures.value }) },
    Object.entries(MEASURES).map(([value, [label]]) => el('option', { value, selected: value === measure }, label)),
  );
  /** @type {HTMLInputElement} */
  const condition = el('input.box', {
    'aria-label': 'Add a filter',
    placeholder: 'service=cart duration>1s',
    onchange: () => condition.value.trim() && change({ spans: narrowed(spans, condition.value) }),
  });
  /** @param {string} key */
  const group = (key) => attempt(problems, async () => change({ keys: [...new Set([...keys, await groupingField(spans, key, scope.window)])] }));
  /** @param {string} label @param {...import('../core/dom.js').Child} controls */
  const row = (label, ...controls) => [el('span.soft', label), el('div.tools', controls)];
  return el(
    'div.builder',
    row(
      'Measure',
      measures,
      needsField(measure) && ['of ', el('code', field), attributeInput('Another attribute', scope, (chosen) => change({ field: chosen }))],
      el('div.choice', button('Spans', () => go(scope.searchOf(spans, { list: 'spans' }))), button('Traces', () => go(scope.searchOf(spans, { list: 'traces' }))), button('Chart', () => {}, { 'aria-pressed': true })),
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
