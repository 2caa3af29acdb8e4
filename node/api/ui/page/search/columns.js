/** The chosen columns of a search: the fields of its `select()`, their values in a matching span, and CSV. Pure. */

/** @import { Found } from './results.js' */
import { onlyFilter, split, tokens, unquotedField } from '../core/traceql.js';
import { inSeconds } from '../core/format.js';
import { plainText } from '../trace/attribute_value.js';

/** Splits a query into the fields of its `select()` stages and the rest. @param {string} text without hints */
export function splitColumns(text) {
  const all = tokens(text);
  /** @type {string[]} */
  const lists = [];
  let [query, done, stage] = ['', 0, -1];
  for (const [at, { text: sign, from, to }] of all.entries()) {
    if (stage < 0 && sign === '|' && all[at + 1]?.text === 'select' && all[at + 2]?.text === '(') stage = at;
    else if (stage >= 0 && sign === ')') {
      lists.push(text.slice(all[stage + 2].to, from));
      query += text.slice(done, all[stage - 1]?.to ?? 0);
      [done, stage] = [to, -1];
    }
  }
  return { query: query + text.slice(done), columns: [...new Set(lists.flatMap((list) => split(list, ',')))] };
}

/** @param {string} query @param {string[]} columns */
export const withColumns = (query, columns) => (columns.length > 0 ? `${query} | select(${[...new Set(columns)].join(', ')})` : query);

/** Whether a query picks spans within a trace, and not whole traces or services. @param {string} query */
export const picksSpans = (query) => !onlyFilter(query)?.every((part) => /^[(!]*(resource\.|root|trace|nestedSetParent)/.test(part));

/** The key under which a search returns a field: without its scope, unless it is of another span. @param {string} field */
export function resultKey(field) {
  if (/^(parent|root)\./.test(field)) return field;
  const key = field.replace(/^((span|resource|event|link|instrumentation)?\.|span:(?=status|kind))/, '');
  return unquotedField(key);
}

/** The fields that a search does not return as attributes. @type {[RegExp, (row: Found) => string | undefined][]} */
const OWN = [
  [/^(span:)?name$/, ({ matched }) => matched[0].name],
  [/^(span:)?duration$/, ({ seconds }) => inSeconds(seconds)],
  [/^span:id$/, ({ span }) => span],
  [/^trace:id$/, ({ id }) => id],
  [/^trace(:d|D)uration$/, ({ trace }) => inSeconds(trace?.seconds ?? NaN)],
  [/^(trace:)?rootName$/, ({ trace }) => trace?.name],
  [/^(rootServiceName|trace:rootService)$/, ({ trace }) => trace?.service],
];

/** The values of intrinsics whose keys an attribute may have too. */
const KEYWORDS = new Map([
  ['status', /^(unset|ok|error)$/],
  ['kind', /^(unspecified|internal|server|client|producer|consumer)$/],
]);

/** Tells an intrinsic from an attribute of its name. @param {string} field @param {(import('../trace/spans.js').AnyValue | undefined)[]} values */
function ownValues(field, values) {
  const intrinsic = values.find((value) => KEYWORDS.get(resultKey(field))?.test(plainText(value)));
  return intrinsic && values.length > 1 ? values.filter((value) => (value === intrinsic) !== field.includes('.')) : values;
}

/** A number only if it was sent as one and stays exact. @param {Found} row Of a span @param {string} field */
export function cellOf(row, field) {
  const own = OWN.find(([pattern]) => pattern.test(field));
  if (own) return own[1](row) ?? '';
  const wanted = resultKey(field);
  // Fields of two scopes may share a key; the cell then has both values.
  const values = ownValues(field, (row.matched[0].attributes ?? []).filter(({ key = '' }) => key === wanted).map(({ value }) => value));
  const text = values.map(plainText).join(', ');
  return (values[0]?.intValue ?? values[0]?.doubleValue) !== undefined && Math.abs(Number(text)) < 1e15 ? Number(text) : text;
}

/**
 * RFC 4180. Text is always quoted, and gets an apostrophe where a spreadsheet would take it for a formula.
 * @param {(string | number)[][]} rows
 */
export function csv(rows) {
  /** @param {string | number} value */
  const cell = (value) =>
    typeof value === 'number' ? value : `"${/^(\s*[=+\-@＝＋－＠]|[\t\r\n])/.test(value) ? "'" : ''}${value.replaceAll('"', '""')}"`;
  return rows.map((row) => `${row.map(cell).join(',')}\r\n`).join('');
}
