/**
 * The model of a search's query, from which its list, its chart and its chips come. Every button and chip edits the query here. Pure.
 *
 * A model has the conditions on the spans that are listed and counted, and the filters that other spans of their traces must meet. Its
 * TraceQL is `{ own }`, or else `{ own } && { other } | { own }`. Typed TraceQL of any other form has no model: it keeps its meaning,
 * and an edit adds a stage to it.
 */

import { conditions, durationLiteral, filtersOf, onlyFilter, queryOf, seeksWords, splitSymptom, tokens, withFilter, withoutFilter } from '../core/traceql.js';

/** Conditions that say which spans are meant. Any other, such as one on a customer, says which traces. */
const NAMES_SPANS = /^\(*(resource\.|(span)?\.(db|http|rpc|messaging)\.|(span:)?(name|kind|role|operation|entry|peer|statement|duration))/;

/** @typedef {{ own: string[], others: string[][] }} Model */
/** @typedef {{ condition: string, without: string }} Chip `without`: the query without the condition */

/** @param {string[]} some Conditions */
const filterOf = (some) => some.reduce(withFilter, '{ }');

/** The conditions of each filter of a query. @param {string} query */
const conditionsIn = (query) => filtersOf(query).map(({ from, to }) => conditions(query.slice(from + 1, to - 1)));

/** The operators between the filters of a query, without its brackets. @param {string} query */
function signsOf(query) {
  const filters = filtersOf(query);
  const outside = tokens(query).filter((token) => filters.every(({ from, to }) => token.from < from || token.from >= to));
  return outside.map(({ text }) => text).filter((text) => text !== '(' && text !== ')');
}

/** @param {string} query @returns {Model | undefined} */
export function modelOf(query) {
  const only = onlyFilter(query);
  if (only) return { own: only, others: [] };
  if (!/^(&& )+\|$/.test(signsOf(query).join(' ')) || tokens(query).at(-1)?.text !== '}') return undefined;
  const chain = conditionsIn(query);
  const own = chain.pop() ?? [];
  // A condition that is typed into the last filter is missing from its copy in the chain.
  const copy = chain.findIndex((filter) => filter.every((condition) => own.includes(condition)));
  return copy < 0 ? undefined : { own, others: chain.toSpliced(copy, 1) };
}

/** Without conditions of its own, a model is about the spans of its last other filter. @param {Model} model */
function written({ own, others }) {
  const filters = [...new Set([...others, own].filter((filter) => filter.length > 0).map(filterOf))];
  const counted = own.length > 0 ? filterOf(own) : (filters.at(-1) ?? '{ }');
  const rest = filters.filter((filter) => filter !== counted);
  return rest.length > 0 ? `${[counted, ...rest].join(' && ')} | ${counted}` : counted;
}

/** The filter on the spans that are listed and counted; the whole query if it has no model. @param {string} query */
export function ownFilter(query) {
  const model = modelOf(query);
  return model?.others.length ? filterOf(model.own) : query;
}

/** The conditions of each filter, each filter once. Those of a model begin with its own. @param {string} query @returns {Chip[][]} */
export function chipsOf(query) {
  const model = modelOf(query);
  const filters = model ? [model.own, ...model.others] : conditionsIn(query);
  /** @param {number} at @param {string} unwanted */
  function without(at, unwanted) {
    if (model) {
      const [own, ...others] = filters.with(at, filters[at].filter((condition) => condition !== unwanted));
      return written({ own, others });
    }
    const { from, to } = filtersOf(query)[at];
    return joined(query.slice(0, from), withoutFilter(query.slice(from, to), unwanted), query.slice(to));
  }
  return filters.map((filter, at) =>
    filter.map((condition) => ({
      condition,
      // Built on demand, since each takes a pass over the query.
      get without() {
        return without(at, condition);
      },
    })),
  );
}

/** An empty filter is dropped with its `&&` or `|`. @param {string} before @param {string} filter @param {string} after */
function joined(before, filter, after) {
  const joinBefore = /\s(&&|\|)\s*$/;
  const joinAfter = /^\s*&&\s*/;
  if (filter === '{ }' && joinBefore.test(before) && /^\s*($|&&|[|)])/.test(after)) return before.replace(joinBefore, '') + after;
  if (filter === '{ }' && joinAfter.test(after) && /^[\s(]*$/.test(before)) return before + after.replace(joinAfter, '');
  return before + filter + after;
}

/** @param {string} query @param {(condition: string) => boolean} isUnwanted @returns {string} */
export function withoutConditions(query, isUnwanted) {
  const chip = chipsOf(query).flat().find(({ condition }) => isUnwanted(condition));
  return chip ? withoutConditions(chip.without, isUnwanted) : query;
}

/** The matching spans that also satisfy a condition. @param {string} query @param {string} condition */
export function inSameSpan(query, condition) {
  const model = modelOf(query);
  if (!model) return `${query} | { ${condition} }`;
  return model.others.length > 0 ? written({ ...model, own: [...model.own, condition] }) : withFilter(query, condition);
}

/** The matching spans of the traces in which any span satisfies a condition. @param {string} query @param {string} condition */
export function inTracesWith(query, condition) {
  const model = modelOf(query);
  return model ? written({ ...model, others: [...model.others, conditions(condition)] }) : `(${query}) && { ${condition} }`;
}

/** The spans that satisfy a condition, in the traces that a query finds. @param {string} query @param {string} condition */
export function inSameTrace(query, condition) {
  const model = modelOf(query);
  if (model) return written({ own: conditions(condition), others: [...model.others, model.own] });
  return `{ ${condition} } && (${query}) | { ${condition} }`;
}

/** Whether a further condition on the outcome is meant for the query's own spans. @param {string} query */
export function namesSpans(query) {
  const own = modelOf(query)?.own;
  return own?.length === 0 || !!own?.some((condition) => NAMES_SPANS.test(condition));
}

/** Whether the query's own conditions say only how spans have ended, so that a service completes them. @param {string} query */
export const hasOnlyOutcomes = (query) => !!modelOf(query) && onlyFilter(splitSymptom(withoutFilter(ownFilter(query), 'span:running = true')).population)?.length === 0;

/** The query with typed conditions. Pairs apply to its own spans, and a value may be in any span of their trace. @param {string} query @param {string} typed */
export function withTyped(query, typed) {
  const added = queryOf(typed);
  if (signsOf(added).some((sign) => sign !== '&&')) {
    if (onlyFilter(query)?.length === 0) return added;
    return modelOf(query) ? `(${query}) && (${added}) | ${ownFilter(query)}` : `(${query}) && (${added})`;
  }
  const all = conditionsIn(added).flat();
  const [values, pairs] = [true, false].map((isValue) => all.filter((condition) => seeksWords(`{ ${condition} }`) === isValue));
  return values.reduce(inTracesWith, pairs.reduce(inSameSpan, query));
}

/** The query with another range of a field's values. @param {string} query @param {string} field @param {number} low 0 for no bound @param {number} high @param {(value: number) => string} [literalOf] */
export function withRange(query, field, low, high, literalOf = durationLiteral) {
  const bounds = [...(low > 0 ? [`${field} >= ${literalOf(low)}`] : []), ...(high < Infinity ? [`${field} <= ${literalOf(high)}`] : [])];
  /** @param {string} condition */
  const isReplaced = (condition) => !bounds.includes(condition) && bounds.some((bound) => condition.startsWith(bound.slice(0, field.length + 2)));
  return withoutConditions(bounds.reduce(inSameSpan, query), isReplaced);
}

/** The spans that meet all filters of a query that has only filters joined by `&&`; any other query as it is. @param {string} query */
export function asOneSpan(query) {
  const signs = signsOf(query);
  return signs.length > 0 && signs.every((sign) => sign === '&&') ? filterOf(conditionsIn(query).flat()) : query;
}
