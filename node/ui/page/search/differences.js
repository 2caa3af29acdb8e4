/**
 * What is different in the traces that a search selects: operations that take longer than in the other traces with the same root,
 * and attributes that they have more often.
 */

import { href, read } from '../core/url_state.js';
import { hasRoot } from '../core/api_client.js';
import { serviceLabel } from '../components/colour.js';
import { el, replace } from '../core/dom.js';
import { inSeconds, percent, times } from '../core/format.js';
import { BY_OPERATION, queryMetrics, operationOf, valuesBy } from '../core/metrics.js';
import { CANNOT_TELL, filtersOf, literal, rootIs, serviceIs, onlyFilter, withFilter } from '../core/traceql.js';

/** @import { Series } from '../core/metrics.js' */

/** @typedef {{ service: string, name: string, seconds: number }} Listed A trace by its root */
/** @typedef {{ service: string, name: string, selected: number, others: number, times: number }} Operation Median durations in seconds */
/** @typedef {{ condition: string, selected: number, others: number }} Attribute Shares of the spans that have an attribute of this name */

const OPERATIONS_MAX = 8;
const ATTRIBUTES_MAX = 10;
/** Ten points. */
const SHARE_MIN = 0.1;
/** What differs by less than this part of the largest difference explains nothing. */
const PART_MIN = 0.05;
const SELECTED_PART = 0.05;

/**
 * Traces of the commonest root.
 * @template {Listed} T
 * @param {T[]} traces
 * @returns {T[]}
 */
export function commonest(traces) {
  const roots = Map.groupBy(
    traces.filter(({ service }) => hasRoot(service)),
    ({ service, name }) => `${service}\n${name}`,
  );
  return [...roots.values()].reduce((most, some) => (some.length > most.length ? some : most), []);
}

/**
 * Which spans are compared with which. A query that chooses by duration, or none, splits the traces of the root in two; any other is
 * compared with all traces of the root. `undefined` if the page cannot tell; without a condition it cannot for attributes.
 * @param {string} query
 * @param {Listed[]} traces of one root
 * @returns {{ selected: string, others: string, condition: string | undefined } | undefined}
 */
export function sides(query, traces) {
  const of = rootIs(traces[0]);
  const parts = onlyFilter(query);
  const filters = filtersOf(query);
  if (!filters) return undefined;
  // With an `||` it is not the duration alone that selects.
  const lengths = (parts ?? []).filter((part) => part.startsWith('trace:duration') && !part.includes('||'));
  if (parts?.length === 0) {
    const sorted = traces.map(({ seconds }) => seconds).sort((a, b) => a - b);
    lengths.push(`trace:duration >= ${Math.floor(sorted[Math.floor(sorted.length * (1 - SELECTED_PART))] * 1e6)}us`);
  }
  const condition = lengths.join(' && ');
  if (condition) return { selected: `{ ${of} && ${condition} }`, others: `{ ${of} && !(${condition}) }`, condition };
  return {
    selected: `{ ${of} } && ${parts ? filters : `(${filters})`}`,
    others: `{ ${of} }`,
    condition: parts?.join(' && '),
  };
}

/**
 * Those that take longer, by how many times; without those whose difference is small beside the largest.
 * @param {Series[]} selected medians by service and name
 * @param {Series[]} others
 * @returns {Operation[]}
 */
export function slower(selected, others) {
  const usual = valuesBy(others, operationOf);
  const all = selected.map((one) => {
    const [service = '', name = ''] = operationOf(one).split('\n');
    const [mine, other] = [one.value ?? 0, usual.get(operationOf(one)) || Infinity];
    return { service, name, selected: mine, others: other, times: mine / other };
  });
  const most = Math.max(...all.map((one) => one.selected - one.others));
  const longer = all.filter((one) => one.times >= 1.5 && one.selected - one.others >= most * PART_MIN);
  return longer.sort((a, b) => b.times - a.times).slice(0, OPERATIONS_MAX);
}

/** Not attributes that one could act upon, or what was selected by. */
const LEFT_OUT = [
  '__meta_type',
  '__meta_error',
  'status',
  'kind',
  'rootName',
  'rootServiceName',
  'duration',
  'trace:duration',
  'traceDuration',
];

/**
 * Values that the spans of one side have more often than those of the other.
 * @param {Series[]} series of `compare()`
 * @returns {Attribute[]}
 */
export function unlike(series) {
  const all = series.map(({ labels, value = 0 }) => {
    const name = Object.keys(labels).find((label) => !LEFT_OUT.includes(label)) ?? '';
    const own = labels[name];
    return { type: labels.__meta_type, name, own, condition: `${name} = ${typeof own === 'string' ? literal(own) : own}`, value };
  });
  /** How many spans there are by side and condition, and in all by side and name. */
  const counts = new Map(all.map(({ type, name, condition, value }) => [`${type} ${type.endsWith('_total') ? name : condition}`, value]));
  const shares = all.flatMap(({ type, name, own, condition, value }) => {
    const total = counts.get(`baseline_total ${name}`);
    // The one value that all spans of a side have tells nothing where the other side has no such span.
    if (type !== 'selection' || !name || own === 'nil' || total === undefined) return [];
    const others = (counts.get(`baseline ${condition}`) ?? 0) / (total || 1);
    return [{ condition, selected: value / (counts.get(`selection_total ${name}`) || 1), others }];
  });
  const told = shares.filter(({ selected, others }) => selected - others >= SHARE_MIN);
  return told.sort((a, b) => b.selected - b.others - (a.selected - a.others)).slice(0, ATTRIBUTES_MAX);
}

/**
 * Shows them in `place`, each as a link that adds it to the query.
 * @param {HTMLElement} place
 * @param {string} query
 * @param {Listed[]} traces of one root
 * @param {Record<string, string | number>} when
 * @returns {Promise<string>} the first one in words
 */
export async function showDifferences(place, query, traces, when) {
  const compared = sides(query, traces);
  if (!compared) {
    replace(place, el('p', CANNOT_TELL));
    return CANNOT_TELL;
  }
  const { selected, others, condition } = compared;
  const medians = ` | quantile_over_time(duration, .5) ${BY_OPERATION}`;
  const asked = [selected + medians, others + medians, ...(condition ? [`{ ${rootIs(traces[0])} } | compare({ ${condition} }, 10)`] : [])];
  const [mine, usual, counts = []] = await Promise.all(asked.map(async (q) => (await queryMetrics(q, when)).series));
  const [operations, attributes] = [slower(mine, usual), unlike(counts)];
  /** @param {string} condition @param {...import('../core/dom.js').Child} children */
  const add = (condition, ...children) =>
    el('li', el('a', { href: href({ ...read(), q: withFilter(query, condition) }), title: `Add ${condition}` }, children));
  replace(
    place,
    el('p.soft', `${traces[0].service} ${traces[0].name}: traces with `, el('code', condition ?? filtersOf(query)), ' against the others'),
    el('h3', 'Operations that take longer'),
    operations.length === 0 && el('p.soft', 'None takes much longer.'),
    el(
      'ul',
      operations.map(({ service, name, times: factor, others, selected }) =>
        add(
          `${serviceIs(service)} && name = ${literal(name)}`,
          el('span.cut', serviceLabel(service, name)),
          el('b', times(factor)),
          el('span.soft', `${inSeconds(others)} → ${inSeconds(selected)}`),
        ),
      ),
    ),
    el('h3', 'Attributes seen more often'),
    attributes.length === 0 &&
      el('p.soft', condition ? 'None differs by ten points.' : 'These cannot be compared for a query of more than one filter.'),
    el(
      'ul',
      attributes.map(({ condition, others, selected }) =>
        add(condition, el('code.cut', condition), el('span.soft', `${percent(others)} → ${percent(selected)}`)),
      ),
    ),
  );
  const [first] = operations;
  return first ? `${first.service} ${first.name} takes ${Math.round(first.times)} times as long` : 'No operation takes much longer';
}
