/** The chips of a search's conditions, its number of matches, and the most frequent values of some fields. */

/** @import { Scope } from '../core/scope.js' */
import { attempt, partialNotice } from '../components/error_view.js';
import { attributeInput } from '../components/query_input.js';
import { button, el, replace } from '../core/dom.js';
import { count, counted, labelText, store, stored } from '../core/format.js';
import { SERVICE, total } from '../core/metrics.js';
import { measure } from '../core/requests.js';
import { thinningNote } from '../core/thinning.js';
import { fieldOf, labelAmong, replaceTokens, typedOf } from '../core/traceql.js';
import { asOneSpan, chipsOf, inSameSpan, modelOf } from './filters.js';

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

/** The shortest text that the box reads as this condition. @param {string} condition */
function shortened(condition) {
  const typed = typedOf(`{ ${condition} }`);
  if (!typed.startsWith('{')) return typed;
  const short = replaceTokens(condition, ({ text }) => (text === SERVICE ? 'service' : text)).replace(/^(span\.|resource\.|\.(?!\*))/, '');
  const [, key, value] = /^span:(\w+) = (\S+)$/.exec(short) ?? [];
  return key && fieldOf(key, value) === `span:${key}` ? `${key} = ${value}` : short;
}

/** @param {string} text @param {string} title @param {string} label That of its button @param {() => void} remove */
export const chip = (text, title, label, remove) => el('span.chip', el('span.cut', { title }, text), button('✕', remove, { 'aria-label': label }));

/** @param {string} query @param {(query: string) => void} ask */
export function chips(query, ask) {
  /** @param {import('./filters.js').Chip} one */
  const chipOf = (one) => chip(shortened(one.condition), one.condition, `Remove the filter ${one.condition}`, () => ask(one.without));
  const filters = chipsOf(query).filter((filter) => filter.length > 0);
  const joint = modelOf(query) ? 'in traces with' : 'a span with';
  const groups = filters.map((filter, at) => el('span.tools', { title: 'Conditions on one span' }, at > 0 && el('span.soft', joint), filter.map(chipOf)));
  const title = 'The spans that meet any of these filters are counted now. Count only those that meet all.';
  const join = asOneSpan(query) !== query && button('Match all in one span', () => ask(asOneSpan(query)), { class: 'link', title });
  return filters.length > 0 && el('div.tools.chips', groups, join);
}

/**
 * The matching spans, as the count that links here has counted them, and beside that the stored ones if they are fewer.
 * @param {string} query
 * @param {Scope} scope
 * @param {number} [listed] All stored matches, if the list has them
 */
export async function matchesText(query, { window, state }, listed) {
  const isThinned = !!thinningNote(window);
  const weighted = await measure(`${query} | count_over_time()`, window);
  // Summaries also count the spans that were thinned away, but know no condition on durations.
  const kept = await measure(`${isThinned ? inSameSpan(query, 'duration >= 0ns') : query} | count_over_time()`, window, { isWeighted: false });
  const isEstimate = weighted.codes.includes('estimated');
  const spans = isEstimate && listed !== undefined ? listed : Math.round(total(weighted.series));
  const storedSpans = isEstimate && listed !== undefined ? listed : Math.round(total(kept.series));
  // The figure of a link comes from counts, which thinning leaves and which are never estimated.
  const figure = Number(state.counted) > 0 && (isThinned || isEstimate) ? Number(state.counted) : spans;
  const about = isEstimate && listed === undefined ? 'about ' : '';
  const fewer = isThinned ? `, of which ${about}${count(storedSpans)} are stored` : `, estimated from ${about}${count(storedSpans)} sampled`;
  const gaps = weighted.codes.some((code) => ['unavailable', 'limit'].includes(code)) ? weighted.lack : '';
  return [figure === spans && about, counted(figure, 'matching span'), storedSpans < figure && fewer, !!gaps && el('span.warning', ` (partial: ${gaps})`)];
}

/** @param {string} field @param {string} query @param {Scope} scope @param {(query: string) => void} ask */
function facet(field, query, scope, ask) {
  const place = el('div');
  let shown = VALUES_SHOWN;

  async function load() {
    if (!place.hasChildNodes()) replace(place, el('p.soft', 'Counting…'));
    const { series, lack } = await measure(`${query} | count_over_time() by (${field}) | topk(${VALUES_MAX})`, scope.window);
    const values = series.map(({ labels }) => Object.values(labels)[0]);
    const items = series
      .toSorted((a, b) => (b.value ?? 0) - (a.value ?? 0))
      .map(({ labels, value: spans = 0 }) => {
        const [value = 'nil'] = Object.values(labels);
        const text = [el('span.cut', labelText(value)), el('span.soft', count(spans))];
        return button(text, () => ask(inSameSpan(query, labelAmong(field, value, values))), { class: 'facet', title: value, disabled: Number.isNaN(value) });
      });
    const showAll = () => {
      shown = VALUES_MAX;
      draw();
    };
    function draw() {
      const rest = items.length > shown ? button('Show more', showAll, { class: 'link' }) : items.length >= VALUES_MAX && el('p.soft', `The ${VALUES_MAX} most frequent.`);
      replace(place, partialNotice(lack), items.slice(0, shown), rest);
    }
    draw();
  }

  function ontoggle() {
    store('facets', [...openFields().filter((other) => other !== field), ...(element.open ? [field] : [])].join('\n'));
    if (element.open) attempt(place, load);
  }
  const element = el('details', { ontoggle, open: openFields().includes(field) }, el('summary.cut', FACETS.get(field) ?? field), place);
  return { element, recount: () => element.open && attempt(place, load) };
}

/** @param {string} query @param {Scope} scope @param {(query: string) => void} ask */
export function facets(query, scope, ask) {
  const all = [...new Set([...FACETS.keys(), ...openFields()])].map((field) => facet(field, query, scope, ask));
  const adding = attributeInput('Add a facet', scope, (field) => {
    const added = facet(field, query, scope, ask);
    all.push(added);
    adding.before(Object.assign(added.element, { open: true }));
  });
  return { content: [all.map(({ element }) => element), adding], recount: () => Promise.all(all.map(({ recount }) => recount())) };
}
