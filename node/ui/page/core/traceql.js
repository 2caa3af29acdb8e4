/**
 * TraceQL as far as a page must know it: what stands at the caret, how a filter is added, how a value is durationLiteral, and what
 * somebody meant who typed or pasted something else. The node alone decides what a query means.
 */

/**
 * The trace that a text names: 1 to 32 hexadecimal digits, a UUID, a `traceparent`, or a link that holds one; quotes and spaces
 * are dropped. A short word of letters only is a word.
 * @param {string} text
 * @returns {{ trace: string, span?: string } | undefined}
 */
export function idIn(text) {
  const plain = text.replace(/["'\x60\s]/g, '').toLowerCase();
  const parent = /(?:^|[^\da-f])[\da-f]{2}-([\da-f]{32})-([\da-f]{16})-[\da-f]{2}(?:$|[^\da-f])/.exec(plain);
  if (parent?.[1] && parent[2]) return { trace: parent[1], span: parent[2] };
  if (/^\{?[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}\}?$/.test(plain)) return { trace: plain.replace(/[{}-]/g, '') };
  if (/^[\da-f]{1,32}$/.test(plain) && (/\d/.test(plain) || plain.length >= 16)) return { trace: plain };
  if (!/^(https?:\/\/|[?/])/.test(plain)) return undefined;
  // The digits of an encoded sign, as in `%22`, do not belong to an id.
  const link = plain.replace(/%[\da-f]{2}/g, ' ');
  const trace = (/trace(?:_?id)?s?[=/ :]+([\da-f]{8,32})(?![\da-f])/.exec(link) ??
    /(?:^|[^\da-f])([\da-f]{32})(?![\da-f])/.exec(link))?.[1];
  const span = /[?&]span(?:_?id)?=([\da-f]{16})(?![\da-f])/.exec(plain)?.[1];
  return trace ? { trace, ...(span && { span }) } : undefined;
}

/**
 * A query for what was typed: TraceQL as it is, nothing as all, a plain word as a search for names that hold it.
 * @param {string} text
 * @returns {string}
 */
export function queryOf(text) {
  const typed = text.trim();
  if (typed === '') return '{ }';
  if (/[{}|=<>]/.test(typed)) return typed;
  const pattern = literal(`.*${typed.replace(/[.*+?^$()[\]\\]/g, '\\$&')}.*`);
  return `{ name =~ ${pattern} || resource.service.name =~ ${pattern} }`;
}

/**
 * A text as TraceQL spells it.
 * @param {string} text
 * @returns {string}
 */
export function literal(text) {
  return `"${text.replace(/["\\]/g, '\\$&').replace(/\n/g, '\\n').replace(/\r/g, '\\r').replace(/\t/g, '\\t')}"`;
}

/** @param {string} service @param {string} [of] another name of the service */
export const serviceIs = (service, of = 'resource.service.name') => `${of} = ${literal(service)}`;

/** Spans of traces that begin with this operation. @param {{ service: string, name: string }} root */
export const rootIs = ({ service, name }) => `${serviceIs(service, 'rootServiceName')} && rootName = ${literal(name)}`;

/** A duration in seconds as TraceQL has it, not above the value. @param {number} seconds */
export function durationLiteral(seconds) {
  const [size, unit] = seconds >= 1 ? [1, 's'] : seconds >= 1e-3 ? [1e-3, 'ms'] : [1e-6, 'us'];
  return `${Math.floor((seconds / size) * 100) / 100}${unit}`;
}

/**
 * The name of an attribute as a query has it, in quotes where it needs them: `span."a b"`.
 * @param {string} scope
 * @param {string} name
 * @returns {string}
 */
export const attribute = (scope, name) => `${scope}.${/^[\p{L}\p{N}_.:/@-]+$/u.test(name) ? name : literal(name)}`;

/**
 * The first filter of a query: what is before its braces, in them and after them.
 * @param {string} query
 * @returns {[before: string, inside: string, after: string] | undefined}
 */
function parts(query) {
  let open = -1;
  for (const { text, from, to } of tokens(query)) {
    if (text === '{' && open < 0) open = from;
    else if (text === '}' && open >= 0) return [query.slice(0, open), query.slice(open + 1, from), query.slice(to)];
  }
  return undefined;
}

/**
 * The query with one more condition in its first filter; one that is there already is not repeated, and none changes nothing.
 * @param {string} query
 * @param {string} condition
 * @returns {string}
 */
export function withFilter(query, condition) {
  const [before, inside, after] = parts(query) ?? ['', '', ''];
  const all = conditions(inside);
  if (!condition || all.includes(condition)) return query;
  // `a || b && c` would mean something else.
  const rest = split(inside, '||').length > 1 ? [`(${inside.trim()})`] : all;
  return `${before}{ ${[...rest, condition].join(' && ')} }${after}`;
}

/**
 * The filters of a query, to be put before another pipe. `undefined` if stages behind them choose traces too, as `| count() > 2` does:
 * without those the filters select others.
 * @param {string} query
 * @returns {string | undefined}
 */
export function filtersOf(query) {
  const all = tokens(query);
  let depth = 0;
  const end = all.findIndex(({ text }) => {
    depth += { '{': 1, '}': -1 }[text] ?? 0;
    return depth === 0 && (text === '|' || text === 'with');
  });
  const rest = end < 0 ? [] : all.slice(end);
  if (rest.some(({ text }, at) => text === '|' && rest[at + 1]?.text !== 'select')) return undefined;
  return query.slice(0, rest[0]?.from).trim() || '{ }';
}

/** What is said where {@link filtersOf} finds none. */
export const CANNOT_TELL = 'This cannot be told for a query with stages that choose traces, such as | count() > 2. Remove them and ask again.';

/**
 * The query without this condition, if it is one of those that all must hold.
 * @param {string} query
 * @param {string} condition
 * @returns {string}
 */
export function withoutFilter(query, condition) {
  const [before, inside, after] = parts(query) ?? ['', '', ''];
  const rest = conditions(inside).filter((part) => part !== condition);
  return `${before}{ ${rest.join(' && ')} }${after}`.replace('{  }', '{ }');
}

/**
 * @param {string} query
 * @param {string} condition
 * @returns {boolean}
 */
export const hasFilter = (query, condition) => conditions(parts(query)?.[1] ?? '').includes(condition);

/**
 * The conditions of a filter that all must hold: what stands between the outermost `&&`.
 * @param {string} inside what is between the braces
 * @returns {string[]}
 */
export const conditions = (inside) => (split(inside, '||').length > 1 ? [inside.trim()] : split(inside, '&&'));

/**
 * The conditions of a query that is one filter and nothing else.
 * @param {string} query
 * @returns {string[] | undefined}
 */
export function onlyFilter(query) {
  const [before = '', inside = '', after = ''] = parts(query) ?? ['?'];
  return (before + after).trim() === '' ? conditions(inside) : undefined;
}

/**
 * What stands between the operators that are in no brackets.
 * @param {string} inside
 * @param {string} operator
 */
function split(inside, operator) {
  const parts = [];
  let [depth, start] = [0, 0];
  for (const { text, from, to } of tokens(inside)) {
    if (text === '(') depth += 1;
    else if (text === ')') depth -= 1;
    else if (text === operator && depth === 0) {
      parts.push(inside.slice(start, from));
      start = to;
    }
  }
  return [...parts, inside.slice(start)].map((part) => part.trim()).filter(Boolean);
}

/** @typedef {{ text: string, from: number, to: number }} Token */

const TOKEN = /"(?:\\.|[^"\\])*"?|`[^`]*`?|&&|\|\||&?(?:>>|<<|!>>|!<<)|[!=<>]=|[=!]~|[{}()|,=<>!+*/^~]|[^\s{}()|,=<>!"`&]+|\S/g;

/** @param {string} query @returns {Token[]} */
export function tokens(query) {
  return Array.from(query.matchAll(TOKEN), ({ 0: text, index }) => ({ text, from: index, to: index + text.length }));
}

const STARTS = ['{', '&&', '||', '('];
const OPERATORS = ['=', '!=', '=~', '!~', '>', '>=', '<', '<='];

/**
 * What is wanted at the caret.
 * @typedef {object} Place
 * @property {'name' | 'value' | 'none'} kind
 * @property {number} from Where the word begins that a proposal takes the place of
 * @property {number} to
 * @property {string} typed What there is of it
 * @property {string} name Of a value: whose
 * @property {string} before The conditions typed before this one, as a query that may be unfinished
 */

/**
 * @param {string} query
 * @param {number} caret
 * @returns {Place}
 */
export function placeAt(query, caret) {
  const all = tokens(query.slice(0, caret));
  const last = all.at(-1);
  // A word that the caret touches is being typed; signs and closed texts are finished.
  const isTyped = last?.to === caret && /^[\p{L}\p{N}_."\x60]/u.test(last.text) && !/^(["\x60]).*\1$/s.test(last.text);
  const from = isTyped ? (all.pop()?.from ?? 0) : caret;
  const to = isTyped ? caret + (/^[^\s{}()|,=<>!"&]*/.exec(query.slice(caret))?.[0].length ?? 0) : caret;
  const open = all.findLast(({ text }) => text === '{' || text === '}');
  const start = all.findLast(({ text }) => STARTS.includes(text));
  const [name = '', previous = ''] = ['', '', ...all.map(({ text }) => text)].slice(-2);
  const kind = open?.text !== '{' ? 'none' : [...STARTS, '!'].includes(previous) ? 'name' : OPERATORS.includes(previous) ? 'value' : 'none';
  const before = start?.text === '&&' ? `${query.slice(open?.from, start.from)}}` : '{ }';
  return { kind, from, to, typed: query.slice(from, caret), name: kind === 'value' ? name : '', before };
}
