/** The chips of a search's conditions, its number of matches, and the most frequent values of some fields. */

/** @import { Window } from '../core/url_state.js' */
import { attempt, partialNotice } from '../components/error_view.js';
import { attributeNames } from '../components/query_input.js';
import { button, el, replace } from '../core/dom.js';
import { count, counted, store, stored } from '../core/format.js';
import { queryMetrics, SERVICE, total } from '../core/metrics.js';
import { measure } from '../core/requests.js';
import { labelIs, replaceTokens } from '../core/traceql.js';
import { chipsOf, inSameSpan } from './filters.js';

const VALUES_SHOWN = 6;
const VALUES_MAX = 50;
/** The first two are open. The others cost a scan each, and wait for a click. */
const FACETS = new Map([
  [SERVICE, 'Service'],
  ['name', 'Span name'],
  ['span:failed', 'Failed'],
  ['kind', 'Kind'],
  ['span.http.response.status_code', 'HTTP status'],
  ['resource.service.version', 'Version'],
  ['resource.k8s.namespace.name', 'Namespace'],
]);
const openFields = () => (stored('facets') ?? `${SERVICE}\nname`).split('\n').filter(Boolean);

/** @param {string} condition */
const shortened = (condition) =>
  replaceTokens(condition, ({ text }) => (text === SERVICE ? 'service' : text)).replace(/^(span[.:]|resource\.|\.(?!\*))/, '');

/** @param {string} query @param {(query: string) => void} ask */
export function chips(query, ask) {
  /** @param {import('./filters.js').Chip} chip */
  const chipOf = (chip) =>
    el(
      'span.chip',
      el('span.cut', { title: chip.condition }, shortened(chip.condition)),
      button('×', () => ask(chip.without), { 'aria-label': `Remove the filter ${chip.condition}` }),
    );
  const filters = chipsOf(query).filter((filter) => filter.length > 0);
  return filters.length > 0 && el('div.tools.chips', filters.map((filter) => el('span.tools', { title: 'Conditions on one span' }, filter.map(chipOf))));
}

/** The matching spans, as the count that links here has counted them. @param {string} query @param {Window} window */
export async function matchesText(query, window) {
  const counting = `${query} | count_over_time()`;
  const weighted = Math.round(total((await measure(counting, window)).series));
  const kept = total((await queryMetrics(counting, window.params)).series);
  return `${counted(weighted, 'matching span')}${kept < weighted ? `, estimated from ${count(kept)} sampled` : ''}`;
}

/** @param {string} field @param {string} query @param {Window} window @param {(query: string) => void} ask */
function facet(field, query, window, ask) {
  const place = el('div');

  async function load() {
    replace(place, el('p.soft', 'Counting…'));
    const { series, lack } = await measure(`${query} | count_over_time() by (${field}) | topk(${VALUES_MAX})`, window);
    const items = series
      .toSorted((a, b) => (b.value ?? 0) - (a.value ?? 0))
      .map(({ labels, value: spans = 0 }) => {
        const [value = 'nil'] = Object.values(labels);
        const text = [el('span.cut', value === 'nil' ? '(none)' : String(value)), el('span.soft', count(spans))];
        return button(text, () => ask(inSameSpan(query, labelIs(field, value))), { class: 'facet', title: value, disabled: Number.isNaN(value) });
      });
    const more = items.length > VALUES_SHOWN && button('Show more', () => replace(place, items), { class: 'link' });
    replace(place, partialNotice(lack), items.slice(0, VALUES_SHOWN), more);
  }

  function ontoggle() {
    store('facets', [...openFields().filter((other) => other !== field), ...(element.open ? [field] : [])].join('\n'));
    if (element.open && !place.hasChildNodes()) attempt(place, load);
  }
  const element = el('details', { ontoggle, open: openFields().includes(field) }, el('summary.cut', FACETS.get(field) ?? field), place);
  return element;
}

/** @param {string} query @param {Window} window @param {(query: string) => void} ask */
export function facets(query, window, ask) {
  const names = el('datalist', { id: 'facet-names' });
  const listNames = async () => replace(names, (await attributeNames(window.params)).map(([value]) => el('option', { value })));
  /** @type {HTMLInputElement} */
  const input = el('input.box', {
    list: names.id,
    'aria-label': 'Add a facet',
    placeholder: 'Add a facet',
    onfocus: () => attempt(names, listNames),
    onchange() {
      if (input.value.trim()) input.before(Object.assign(facet(input.value.trim(), query, window, ask), { open: true }));
      input.value = '';
    },
  });
  return [[...new Set([...FACETS.keys(), ...openFields()])].map((field) => facet(field, query, window, ask)), input, names];
}
