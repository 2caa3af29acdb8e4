/** Edits a query for the chips, facets and buttons of a search. Pure. */

import { conditions, filtersOf, onlyFilter, tokens, withFilter, withoutFilter } from '../core/traceql.js';

/** Conditions that say which spans are meant. Any other, such as one on a customer, says which traces. */
const NAMES_SPANS = /^\(*(resource\.|(span)?\.(db|http|rpc|messaging)\.|(span:)?(name|kind|role|operation|entry|peer|statement|duration))/;

/** @typedef {{ condition: string, without: string }} Chip `without`: the query without the condition */

/** The conditions of each filter. @param {string} query @returns {Chip[][]} */
export function chipsOf(query) {
  return filtersOf(query).map(({ from, to }) =>
    conditions(query.slice(from + 1, to - 1)).map((condition) => ({
      condition,
      // Built on demand, since each takes a pass over the query.
      get without() {
        return joined(query.slice(0, from), withoutFilter(query.slice(from, to), condition), query.slice(to));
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

/** The matching spans that also satisfy a condition. @param {string} query @param {string} condition */
export const inSameSpan = (query, condition) => (onlyFilter(query) ? withFilter(query, condition) : `${query} | { ${condition} }`);

/** The matching traces in which any span satisfies a condition. @param {string} query @param {string} condition */
export function inSameTrace(query, condition) {
  if (onlyFilter(query)?.length === 0) return `{ ${condition} }`;
  const needsBrackets = tokens(query).some(({ text }) => text === '|');
  return `${needsBrackets ? `(${query})` : query} && { ${condition} }`;
}

/** Whether a further condition is meant for the query's own spans. @param {string} query */
export function namesSpans(query) {
  const own = onlyFilter(query);
  return own?.length === 0 || !!own?.some((condition) => NAMES_SPANS.test(condition));
}

/** The spans that meet all filters of a query that has only filters joined by `&&`; any other query as it is. @param {string} query */
export function asOneSpan(query) {
  const filters = filtersOf(query);
  const signs = tokens(query).filter((token) => filters.every(({ from, to }) => token.from < from || token.from >= to));
  if (filters.length < 2 || signs.some(({ text }) => text !== '&&')) return query;
  return chipsOf(query).flat().reduce((all, { condition }) => withFilter(all, condition), '{ }');
}
