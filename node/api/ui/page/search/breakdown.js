/**
 * "Group by": rate, errors and percentiles of a selection by the values of one attribute.
 *
 * A selection such as "failed charges" is split into a population (charges) and a symptom (failed), so that each value shows how
 * many of its spans are affected. These are plain counts; only the node's comparison (`differences.js`) rules out chance.
 */

/** @import { Series } from '../core/metrics.js' */
/** @import { Scope } from '../core/scope.js' */
/** @import { Window } from '../core/url_state.js' */
import { attempt, partialNotice } from '../components/error_view.js';
import { attributeInput, attributeNames } from '../components/query_input.js';
import { withProgress } from '../components/panel.js';
import { countCell, pagedTable, shareCell } from '../components/tables.js';
import { fetchJson } from '../core/api_client.js';
import { button, el, replace, set } from '../core/dom.js';
import { inSeconds, labelText, perSecond } from '../core/format.js';
import { maxOf, minOf } from '../core/lists.js';
import { total } from '../core/metrics.js';
import { FAILURE, measure, REQUEST } from '../core/requests.js';
import { allowed } from '../core/time_range.js';
import { atLeast, fieldOf, isQueryable, labelAmong, labelIs, splitSymptom } from '../core/traceql.js';
import { go, read } from '../core/url_state.js';
import { resultKey } from './columns.js';
import { inSameSpan } from './filters.js';
import { isPresent, similarKeys } from './hints.js';

/** Values taken from the selection, and as many from the population. */
const VALUES_MAX = 10;
const PROPOSALS_MAX = 6;
/** A value is indicative if this many affected spans have it, and its share of them exceeds its share of the others by `LEAD_MIN`. */
const SPANS_MIN = 5;
const LEAD_MIN = 0.2;
/** Proposed whenever they have several values. */
const AUDIENCE = /service\.version|region|zone|environment|(customer|tenant)\b|user\.id|pod\.name/;
/** Always proposed, because a selection that lies on one pod has no other value to compare with. */
const POD = 'resource.k8s.pod.name';
const CUSTOMER = /(customer|tenant|account|user|org|organization|session)([._]?(id|name))?$/i;
const CLIENT = /user_agent(\.original)?$|\.client\.address$|\.http\.route$/;
/** Names of customers and clients that are looked for, and in how many traces. */
const [SOUGHT_MAX, TRACES_MAX] = [20, 50];
/** The spans that stand in for a selection without the attribute, in the order in which they are tried. */
const RELATIVES = /** @type {const} */ ([
  { title: '', operator: '' },
  { title: ', of the spans above the selected ones', operator: '<<' },
  { title: ', of other spans in these traces', operator: '&&' },
]);
/** These restate the symptom, or describe the instrumentation. */
const NOT_PROPOSED = /status|error|exception|thread|telemetry|process\.|\.port$/;

/**
 * Attribute names, the most indicative first.
 * @param {Series[]} series of `compare()`, which lists the `VALUES_MAX` most frequent values of each side
 */
export function proposedAttributes(series) {
  /** @param {Series[]} some @param {string} type */
  const ofType = (some, type) => some.filter(({ labels }) => labels.__meta_type === type && !labels.__meta_error);
  const [affected, others] = ['selection_total', 'baseline_total'].map((type) =>
    maxOf([1, ...ofType(series, type).map(({ value = 0 }) => value)]),
  );
  const byName = Map.groupBy(series, ({ labels }) => Object.keys(labels).find((key) => /^(span|resource)\./.test(key)) ?? '');
  const scored = Array.from(byName, ([name, some]) => {
    const baseline = new Map(ofType(some, 'baseline').map(({ labels, value = 0 }) => [labels[name], value]));
    // A value that is not listed may be as frequent as the last listed one.
    const unlisted = baseline.size < VALUES_MAX ? 0 : minOf([...baseline.values()]);
    const leads = ofType(some, 'selection').map(({ labels, value = 0 }) =>
      value < SPANS_MIN ? 0 : value / affected - (baseline.get(labels[name]) ?? unlisted) / others,
    );
    const lead = baseline.size > 0 ? maxOf([0, ...leads]) : 0;
    const isAudience = AUDIENCE.test(name) && (lead >= LEAD_MIN || Math.max(baseline.size, leads.length) > 1);
    // Among equals the coarser attribute wins: the version before its pods.
    return { name, score: (lead >= LEAD_MIN ? lead : 0) + (isAudience ? 0.1 + 0.01 / (baseline.size + leads.length) : 0) };
  });
  const telling = scored.filter(({ name, score }) => name && score > 0 && !NOT_PROPOSED.test(name));
  return telling.sort((a, b) => b.score - a.score).map(({ name }) => name);
}

/**
 * The names of customers and clients that any span of the query's traces has, the customers first.
 * @param {string} query
 * @param {string[]} names
 * @param {Window} window
 */
async function audienceOf(query, names, { params }) {
  const sought = [CUSTOMER, CLIENT]
    .flatMap((pattern) => names.filter((name) => name.includes('.') && pattern.test(name)))
    .slice(0, SOUGHT_MAX);
  if (sought.length === 0) return [];
  const any = `{ ${sought.map((name) => `${name} != nil`).join(' || ')} }`;
  /** @type {{ traces?: { spanSets: { spans: import('./matched.js').MatchedSpan[] }[] }[] }} */
  const { traces = [] } = await fetchJson('/api/search', { q: `(${query}) && ${any} | ${any}`, limit: TRACES_MAX, spss: 20, ...params });
  const keys = new Set(
    traces.flatMap(({ spanSets }) => spanSets[0].spans.flatMap(({ attributes = [] }) => attributes.map(({ key = '' }) => key))),
  );
  return sought.filter((name) => keys.has(resultKey(name)));
}

/**
 * The field by which to group. A middleware often sets the attribute of a request on a span of its own, and `request.span.` finds it there.
 * @param {string} query
 * @param {string} field
 * @param {Window} window
 */
export async function groupingField(query, field, window) {
  const [, key] = /^(?:span)?\.(.+)$/s.exec(field) ?? [];
  if (!key) return field;
  const q = inSameSpan(query, `request.span.${key} != nil && ${field} = nil && ${REQUEST}`);
  const { traces = [] } = await fetchJson('/api/search', { q, limit: 1, spss: 1, ...allowed(window, 'search').params });
  return traces.length > 0 ? `request.span.${key}` : field;
}

/** @param {HTMLElement} place @param {string} query without hints @param {Scope} scope */
export async function showBreakdown(place, query, scope) {
  const { window } = scope;
  const { population, symptom } = splitSymptom(query);
  /** @param {string} stage */
  const seriesOf = async (stage) => (await measure(`${population} | ${stage}`, window)).series;
  const affected = symptom || `${FAILURE} || ${atLeast('duration', total(await seriesOf('quantile_over_time(duration, 0.95)')))}`;
  const [compared, known] = await Promise.all([seriesOf(`compare({ ${affected} }, ${VALUES_MAX})`), attributeNames(allowed(window).params)]);
  const counts = compared.filter(({ labels }) => Object.keys(labels).every(isQueryable));
  const audience = await audienceOf(
    query,
    known.map(([name]) => name),
    window,
  );
  const keys = counts.flatMap(({ labels }) => (labels.__meta_type === 'selection' ? Object.keys(labels) : []));
  const telling = [...proposedAttributes(counts).slice(0, PROPOSALS_MAX), ...audience.slice(0, 4), ...(keys.includes(POD) ? [POD] : [])];
  // The other attributes of the selected spans fill the list, those with the most values first.
  const own = [...Map.groupBy(keys, String)].filter(([name]) => /^(span|resource)\./.test(name) && !NOT_PROPOSED.test(name));
  own.sort(([, a], [, b]) => b.length - a.length);
  const proposed = [
    ...new Set([...telling, ...own.flatMap(([name, values]) => (values.length > 1 || telling.length === 0 ? name : []))]),
  ].slice(0, Math.max(PROPOSALS_MAX, new Set(telling).size));
  const buttons = proposed.map((name) => button(name.replace(/^\w+\./, ''), () => choose(name)));
  const result = el('div');
  replace(place, el('div.tools', buttons, attributeInput('Any attribute', scope, choose)), result);

  /** @param {string} by */
  function choose(by) {
    go({ ...read(), by }, { push: false });
    show(by);
  }

  /** @param {string} by */
  function show(by) {
    buttons.forEach((each, at) => set(each, { 'aria-pressed': proposed[at] === by }));
    // Each choice gets its own element, so that a late answer cannot overwrite a newer one.
    const target = el('div.part', 'Counting…');
    replace(result, target);
    attempt(target, async () => replace(target, await withProgress(target, async () => breakdownTable(query, await groupingField(query, by, window), scope, choose))));
  }
  show(fieldOf(read().by ?? proposed[0] ?? 'service'));
}

/**
 * @param {string} query
 * @param {string} by
 * @param {Scope} scope
 * @param {(by: string) => void} choose Groups by another field
 * @param {number} [level] In `RELATIVES`: a customer is often known only at the root.
 * @returns {Promise<import('../core/dom.js').Child>}
 */
async function breakdownTable(query, by, scope, choose, level = 0) {
  const { window } = scope;
  const { title, operator } = RELATIVES[level];
  const { population, symptom } = splitSymptom(query);
  const [selected, all] = [query, population].map((q) => (operator ? `(${q}) ${operator} { ${by} != nil } | { ${by} != nil }` : q));
  /** @param {string[]} queries */
  const run = (...queries) => Promise.all(queries.map((q) => measure(q, window)));
  /** The node may normalise the label's spelling. @param {Series} series */
  const valueOf = ({ labels }) => labels[by] ?? labels[Object.keys(labels).find((key) => key !== 'p') ?? ''] ?? 'nil';
  const top = await run(...[...new Set([selected, all])].map((q) => `${q} | count_over_time() by (${by}) | topk(${VALUES_MAX})`));
  const values = [...new Set(top.flatMap(({ series }) => series.map(valueOf)))].filter((value) => !Number.isNaN(value));
  const isAllNil = values.every((value) => value === 'nil');
  if (isAllNil && !(values.length > 0 && (await isPresent(selected, by, scope))))
    return level + 1 < RELATIVES.length
      ? breakdownTable(query, by, scope, choose, level + 1)
      : el('p', `No span of these traces has a plain value of ${by}. `, await similarKeys(by, scope, choose));

  const isCut = top.some(({ series }) => series.length >= VALUES_MAX);
  const listed = isCut ? `| { ${values.map((value) => labelIs(by, value)).join(' || ')} }` : '';
  const answers = await run(
    `${selected} ${listed} | count_over_time() by (${by})`,
    `${all} ${listed} | count_over_time() by (${by})`,
    `${all} ${listed} | { ${FAILURE} } | count_over_time() by (${by})`,
    `${all} ${listed} | quantile_over_time(duration, 0.5, 0.95) by (${by})`,
  );
  const groups = values.map((value) => {
    const [affected, spans, failed, durations] = answers.map(({ series }) => series.filter((one) => valueOf(one) === value));
    return { value, affected: total(affected), spans: total(spans), errors: total(failed), durations };
  });
  groups.sort((a, b) => b.affected - a.affected || b.spans - a.spans);
  const rows = groups.map(({ value, affected, spans, errors, durations }) => {
    const is = labelAmong(by, value, values);
    const q = operator ? `{ ${is} } ${operator.replace('<<', '>>')} (${query})` : inSameSpan(query, is);
    const own = inSameSpan(all, is);
    return () => [
      el('a.cut', { href: scope.searchLink(q), title: value }, isAllNil ? 'nil, or none' : labelText(value)),
      countCell(scope, inSameSpan(selected, is), affected),
      ...(symptom ? [countCell(scope, own, spans)] : []),
      perSecond(spans / window.seconds),
      shareCell(scope, inSameSpan(own, FAILURE), { failed: errors, count: spans }),
      ...[0.5, 0.95].map((p) => inSeconds(durations.find(({ labels }) => Number(labels.p) === p)?.value ?? NaN)),
    ];
  });
  const heads = { Value: '', ...(symptom && { Matching: 'number' }), Spans: 'number', Rate: 'number', Errors: 'number', p50: 'number', p95: 'number' };
  const table = pagedTable('breakdown', heads, 2 * VALUES_MAX, '');
  table.show(rows);
  return [
    el('h3', by, title),
    partialNotice(...[...top, ...answers].map(({ lack }) => lack)),
    table.element,
    el('p.soft', isCut && 'The most frequent values. ', 'Rate, errors and percentiles are of ', el('code', all)),
    el('p.soft', 'These are plain counts. “Correlations” tests whether a difference is significant.'),
  ];
}
