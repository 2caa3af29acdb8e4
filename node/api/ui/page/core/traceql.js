/**
 * Builds and edits TraceQL text: literals, filters, the token at the caret, and shorthand or ids typed into the query box. Only the
 * node parses queries in full.
 */

const ID_FIELD = /^[\w.-]*(trace[_.-]?id|b3)[=:]/;
/** X-Ray, Jaeger, B3, and plain digits. */
const LOGGED_IDS = [
  /^(?:[\w=;-]*root=)?1-([\da-f]{8}-[\da-f]{24})(?:;[\w=;:-]*)?$/,
  /^([\da-f]{8,32}):(?:([\da-f]{16})|[\da-f]+)(?::[\da-f]+){2}$/,
  /^([\da-f]{16,32})-([\da-f]{16})(?:-[01d](?:-[\da-f]{16})?)?$/,
  /^(?:0x)?([\da-f]{16,32})$/,
];

/**
 * The trace that a text names: 1 to 32 hexadecimal digits, a UUID, a header or log field, or a link that holds one; quotes and spaces
 * are dropped. A short word without digits is not treated as an id.
 * @param {string} text
 * @returns {{ trace: string, span?: string, uuid?: '' } | undefined}
 */
export function idIn(text) {
  const plain = text.replace(/["'\x60\s]/g, '').toLowerCase();
  const parent = /(?:^|[^\da-f])[\da-f]{2}-([\da-f]{32})-([\da-f]{16})-[\da-f]{2}(?:$|[^\da-f])/.exec(plain);
  if (parent?.[1] && parent[2]) return { trace: parent[1], span: parent[2] };
  if (/^\{?[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}\}?$/.test(plain)) return { trace: plain.replace(/[{}-]/g, ''), uuid: '' };
  if (/^[\da-f]{1,32}$/.test(plain) && (/\d/.test(plain) || plain.length >= 16)) return { trace: plain };
  const logged = LOGGED_IDS.map((form) => form.exec(plain.replace(ID_FIELD, '').replace(/,$/, ''))).find(Boolean);
  if (logged) return { trace: logged[1].replaceAll('-', ''), ...(logged[2] && { span: logged[2] }) };
  if (!/^(https?:\/\/|[?/])/.test(plain)) return undefined;
  // The digits of a percent escape, as in `%22`, do not belong to an id.
  const link = plain.replace(/%[\da-f]{2}/g, ' ');
  const trace = (/trace(?:_?id)?s?[=/ :]+([\da-f]{8,32})(?![\da-f])/.exec(link) ??
    /(?:^|[^\da-f])([\da-f]{32})(?![\da-f])/.exec(link))?.[1];
  const span = /[?&]span(?:_?id)?=([\da-f]{16})(?![\da-f])/.exec(plain)?.[1];
  return trace ? { trace, ...(span && { span }) } : undefined;
}

/**
 * The query for typed text: TraceQL is kept, `key=value` pairs become a filter, and other text, or any in quotes, is
 * searched as whole words in all values.
 * @param {string} text
 * @returns {string}
 */
export function queryOf(text) {
  const typed = text.trim();
  if (typed === '') return '{ }';
  const signs = typed.replace(/"(?:\\.|[^"\\])*"/g, '');
  if (QUERY.test(signs) && !JSON_OBJECT.test(typed)) return typed;
  const pairs = typed.replace(COLON_PAIR, (quoted, key) => (key ? `${key}=` : quoted));
  if (CONDITION.test(pairs)) return `{ ${pairs.replace(PAIR, expandPair)} }`;
  const words = /^"(.+)"$/s.exec(typed)?.[1] ?? typed;
  const before = /^[a-z\d]/i.test(words) ? WORD_START : '';
  const after = /[a-z\d]$/i.test(words) ? '\\b' : '';
  return anyValue(before + escapeRegex(words) + after);
}

/** A word also begins after the escape of a separator in a URL or in JSON. */
const WORD_START = String.raw`(\b|%2[02CFcf]|%3[ADad]|%0[Aa]|\\[nt])`;

/** Before its first brace a query has only brackets and arithmetic, or a stage such as `by(name) |`. */
const QUERY = /^([\d\s().*/+-]*|[\s(]*\w+\(.*\|[\s(]*)\{/s;
const JSON_OBJECT = /^\{\s*"[^"]*"\s*:/;
/** A key with an operator and a value, or the scoped attribute that begins a longer expression. */
const CONDITION = /^[\s(!]*([\w.:*-]+\s*([=!]~|[!<>]?=|[<>])\s*[^\s=]|(span|resource)?\.[^=<>]+[=<>])/;

/** The search for spans with a value that contains a match. @param {string} pattern */
const anyValue = (pattern) => `{ .* =~ ${literal(`.*${pattern}.*`)} }`;

/** The search for an id as a value, in the forms that `idIn` takes: either case, and with the dashes of a UUID. @param {string} id */
export function idAsValue(id) {
  const pattern = escapeRegex(id).replace(/^(\w{8})(\w{4})(\w{4})(\w{4})(\w{12})$/, '$&|$1-$2-$3-$4-$5');
  return anyValue(`${/[a-f|]/i.test(pattern) ? `(?i:${WORD_START}${pattern})` : WORD_START + pattern}\\b`);
}

/** The word boundaries that `queryOf` and `idAsValue` put around a text. */
const BOUNDARIES = /(?<=\.\* =~ "\.\*)\\\\b|(?<!\\)\\\\b(?=\.\*")/g;

/** A search for whole words as one for a substring; any other query is returned as it is. @param {string} query */
export const asSubstring = (query) =>
  query.includes('.* =~ ".*') ? query.replaceAll(literal(WORD_START).slice(1, -1), '').replace(BOUNDARIES, '') : query;

/** @param {string} query */
export const seeksWords = (query) => asSubstring(query) !== query;

export const ANY_ATTRIBUTE = ['.*', 'span.*', 'resource.*', 'event.*'];

/**
 * The text that a query seeks in any attribute, in lower case: empty for a pattern that is more than a text, and `undefined`
 * for a query without such a condition.
 * @param {string} query
 */
export function soughtText(query) {
  const all = tokens(asSubstring(query)).map(({ text }) => text);
  const at = all.findIndex((text) => ANY_ATTRIBUTE.includes(text));
  if (at < 0) return undefined;
  const value = (all[at + 2] ?? '').replace(/^["\x60]|["\x60]$/g, '').replace(/\\(["\\])/g, '$1');
  if (all[at + 1] === '=') return value.toLowerCase();
  const pattern = value.replace(/^(\(\?i\))?\.\*|(?<!\\)\.\*$/g, '').replace(/^\(\?i:(.*)\)$/, '$1');
  const text = pattern.replace(/\\(.)/g, '$1');
  return escapeRegex(text) === pattern ? text.toLowerCase() : '';
}

/** Only these keys take a colon, because any other text with one may be a value, such as the key of a cache. */
const COLON_PAIR = /"(?:\\.|[^"\\])*"|(?<!\S)(service|operation|error|status|kind):(?=\S)/g;
/** Key, operator, value, and the space or `and` before another pair. */
const PAIR = /([\w.:*-]+)\s*([=!]~|[!<>]?=|[<>])\s*("(?:\\.|[^"\\])*"|[^\s()&|]+)(\s+(?:and\s+)?(?=[\w.(*]))?/gi;
const ALIASES = new Map([
  ['service', 'resource.service.name'],
  ['operation', 'name'],
]);
const QUALIFIED =
  /^((span|resource|event|link|parent|trace|instrumentation)?[.:]|(name|status(Message)?|kind|duration|traceDuration|root(Service)?Name)$)/;
/** Fields whose values are keywords. */
const ENUMS = /^(span:)?(status|kind)$/;

/** @type {(whole: string, key: string, operator: string, value: string, gap?: string) => string} */
function expandPair(_, key, operator, value, gap) {
  const alias = key === 'error' && /^(true|false)$/.test(value) ? 'span:failed' : ALIASES.get(key);
  const field = alias ?? (QUALIFIED.test(key) ? key : `.${key}`);
  const isLiteral = ENUMS.test(field) || /^(".*|true|false|nil|-?\d+(\.\d+)?([nuµm]?s|m|h)?)$/.test(value);
  return `${field} ${operator} ${isLiteral ? value : literal(value)}${gap ? ' && ' : ''}`;
}

/** @param {string} text */
export const escapeRegex = (text) => text.replace(/[.*+?^$(){}|[\]\\]/g, '\\$&');

export const FAILED = 'status = error';

/** The condition for a label of a series, which is absent or "nil" without a value. @param {string} field @param {unknown} value */
export function equals(field, value = 'nil') {
  // TraceQL refuses `= nil` for the service name, and for intrinsics that every span has.
  if (value === 'nil' && /\.|^llm:|^span:(error|statement|failure|entry|peer)/.test(field)) return field.endsWith('service.name') ? `!(${field} != nil)` : `${field} = nil`;
  return `${field} = ${typeof value === 'string' && !ENUMS.test(field) ? literal(value) : value}`;
}

/** The node's percentiles are exact to 2 %. */
const PERCENTILE_MARGIN = 0.98;

/** Selects spans from a percentile upwards, including the one that it was taken from. @param {string} field @param {number} seconds */
export const atLeast = (field, seconds) => `${field} >= ${durationLiteral(seconds * PERCENTILE_MARGIN)}`;

/** The query without `with(…)`, so that stages can be appended. @param {string} query */
export const withoutHints = (query) => query.slice(0, tokens(query).find(({ text }) => text === 'with')?.from).trim();

/** @param {string} query */
export const slowestFirst = (query) => `${withoutHints(query)} with(slowest=true)`;

/** Conditions on a span's outcome rather than its identity. */
const SYMPTOM =
  /^\(?((span:|trace:)?(duration|status|statusMessage|failed|failure|error|errorOrigin)|traceDuration|(span|event)?\.(error\.|exception\.|grpc\.error_)\w+|[\w.]*status_code)\b/;

/**
 * Splits a single filter into the spans that it is about, and its conditions on their outcome. Other queries have no symptom.
 * @param {string} query
 */
export function splitSymptom(query) {
  const symptoms = (onlyFilter(query) ?? []).filter((part) => SYMPTOM.test(part));
  return { population: symptoms.reduce(withoutFilter, query), symptom: symptoms.join(' && ') };
}

/**
 * The spans and the field of which "slower than p95" takes the percentile. A filter that names an operation or a kind is about
 * those spans. Any other query is about traces, and each counts once, by its root, however many spans it has.
 * @param {string} query without hints
 */
export function durationsOf(query) {
  const namesSpans = /^\(*(span:)?(name|kind|role|operation(Pattern)?|entry|peer)\s*=(?!~)/;
  if (onlyFilter(query)?.some((part) => namesSpans.test(part))) return { spans: query, field: 'duration' };
  const roots = '{ nestedSetParent < 0 }';
  return { spans: `(${query}) && ${roots} | ${roots}`, field: 'trace:duration' };
}

/**
 * A TraceQL string literal.
 * @param {string} text
 * @returns {string}
 */
export function literal(text) {
  return `"${text.replace(/["\\]/g, '\\$&').replace(/\n/g, '\\n').replace(/\r/g, '\\r').replace(/\t/g, '\\t')}"`;
}

/** @param {string} service @param {string} [of] The field that holds the service name */
export const serviceIs = (service, of = 'resource.service.name') => `${of} = ${literal(service)}`;

/** Spans of traces that begin with this operation. @param {{ service: string, name: string }} root */
export const rootIs = ({ service, name }) => `${serviceIs(service, 'rootServiceName')} && rootName = ${literal(name)}`;

/** A TraceQL duration literal, rounded down. @param {number} seconds */
export function durationLiteral(seconds) {
  const [size, unit] = seconds >= 1 ? [1, 's'] : seconds >= 1e-3 ? [1e-3, 'ms'] : [1e-6, 'us'];
  return `${Math.floor((seconds / size) * 100) / 100}${unit}`;
}

/**
 * An attribute's name in TraceQL, quoted if necessary: `span."a b"`.
 * @param {string} scope
 * @param {string} name
 * @returns {string}
 */
export const attribute = (scope, name) => `${scope}.${/^[\p{L}\p{N}_.:/@-]+$/u.test(name) ? name : literal(name)}`;

/**
 * The first filter of a query: the text before its braces, in them and after them.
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
 * The query with one more condition in its first filter; a duplicate or empty condition changes nothing.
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
 * The query without this condition, if it is an operand of the outermost `&&`.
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
 * The conjuncts of a filter: the operands of the outermost `&&`.
 * @param {string} inside the text between the braces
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

/** Whether the node can evaluate a query within one trace, to mark its spans. @param {string} query */
export const marksSpans = (query) => !!onlyFilter(query) && !tokens(query).some(({ text }) => text === 'link:wait');

/**
 * Splits at an operator outside brackets.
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

const TOKEN = /"(?:\\.|[^"\\])*"?|`[^`]*`?|&&|\|\||&?(?:->>|<<-|>>|<<|!>>|!<<)|[!=<>]=|[=!]~|[{}()|,=<>!+*/^~]|[^\s{}()|,=<>!"`&]+|\S/g;

/** @param {string} query @returns {Token[]} */
export function tokens(query) {
  return Array.from(query.matchAll(TOKEN), ({ 0: text, index }) => ({ text, from: index, to: index + text.length }));
}

const STARTS = ['{', '&&', '||', '('];
const OPERATORS = ['=', '!=', '=~', '!~', '>', '>=', '<', '<='];

/**
 * The completion context at the caret.
 * @typedef {object} Place
 * @property {'name' | 'value' | 'operator' | 'none'} kind
 * @property {number} from Start of the word that a proposal replaces
 * @property {number} to
 * @property {string} typed The word up to the caret
 * @property {string} name For a value, its attribute
 * @property {string} before The conditions typed before this one, as a query that may be unfinished
 */

/**
 * @param {string} query
 * @param {number} caret
 * @returns {Place}
 */
export function placeAt(query, caret) {
  const operator = /\}[\s)]*(&?[-<>][-<>]*)$/.exec(query.slice(0, caret))?.[1];
  if (operator) return { kind: 'operator', from: caret - operator.length, to: caret, typed: operator, name: '', before: '{ }' };
  const all = tokens(query.slice(0, caret));
  const last = all.at(-1);
  // A word that the caret touches is being typed; operators and closed strings are complete.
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
