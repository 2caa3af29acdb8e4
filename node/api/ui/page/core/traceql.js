/**
 * Builds and edits TraceQL text: literals, filters, the token at the caret, and shorthand or ids typed into the query box. Only the
 * node parses queries in full.
 *
 * Users' text enters a query only through `literal` (a value), `attribute` (a key) and `escapeRegex` (a part of a pattern). Edits
 * work on `tokens`, so they never look into a string, a quoted key or a comment.
 */

import { idOf } from './format.js';
import { Digits, parseJson } from './json.js';

/** A text in double quotes. It may be unclosed, so that a match never fails and is never tried again from a later quote. */
const QUOTED = String.raw`"[^"\\]*(?:\\.?[^"\\]*)*"?`;
const QUOTED_TEXTS = new RegExp(QUOTED, 'gs');

const ID_FIELD = /^[\w.-]*(trace[_.-]?id|b3)[=:]/;
/** X-Ray, Jaeger, B3, and plain digits. */
const LOGGED_IDS = [
  /^(?=[\w=;:-]*$)(?:[\w=;-]*root=)?1-([\da-f]{8}-[\da-f]{24})(?:;|$)/,
  /^([\da-f]{8,32}):(?:([\da-f]{16})|[\da-f]+)(?::[\da-f]+){2}$/,
  /^([\da-f]{16,32})-([\da-f]{16})(?:-[01d](?:-[\da-f]{16})?)?$/,
  /^(?:0x)?([\da-f]{16,32})$/,
];

/**
 * The trace that a text names: 1 to 32 hexadecimal digits, a UUID, a header or log field, or a link that holds one. A short word
 * is no id if it has no digit, or is in quotes.
 * @param {string} text
 * @returns {{ trace: string, span?: string, uuid?: '' } | undefined}
 */
export function idIn(text) {
  if (/^\s*"[^"]{0,15}"\s*$/.test(text)) return undefined;
  // Other spaces match too, so that a run of them is not tried again from each one.
  const plain = text.replace(/["'\x60]/g, '').trim().replace(/\s*([:=;])\s+|(\s+)/g, '$1$2').toLowerCase();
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
 * searched as whole words in all values. A value beside pairs may be in any span of their trace.
 * @param {string} text
 * @returns {string}
 */
export function queryOf(text) {
  const typed = text.trim();
  if (typed === '') return '{ }';
  const signs = typed.replace(QUOTED_TEXTS, '');
  if (QUERY.test(signs) && !JSON_OBJECT.test(typed)) return typed;
  const pairs = typed.replace(COLON_PAIR, (quoted, key) => (key ? `${key}=` : quoted));
  const mixed = valuesAndPairs(pairs);
  if (mixed) return [...mixed.values.map(wholeWords), filterOf(mixed.pairs.join(' '))].join(' && ');
  return CONDITION.test(pairs) ? filterOf(pairs) : wholeWords(typed);
}

/** @param {string} pairs */
const filterOf = (pairs) => `{ ${pairs.replace(PAIR, expandPair)} }`;

/** @param {string} typed */
function wholeWords(typed) {
  const words = /^"(.+)"$/s.exec(typed)?.[1] ?? typed;
  const before = /^[a-z\d]/i.test(words) ? WORD_START : '';
  const after = /[a-z\d]$/i.test(words) ? '\\b' : '';
  return anyValue(before + escapeRegex(words) + after);
}

/**
 * Splits a text that has both. Two words in a row, or spaces in the pair of an unknown key, make it a sentence or a statement instead.
 * @param {string} text
 */
function valuesAndPairs(text) {
  const items = [...text.matchAll(ITEM)].filter(([item]) => !/^and$/i.test(item));
  const isItem = items.every(([item, key, space], at) =>
    key ? !space || fieldOf(key, '') !== `.${key}` : !/^([(!&|]|or$)/i.test(item) && (at === 0 || !!items[at - 1][1]),
  );
  const [pairs, values] = [true, false].map((isPair) => items.filter(([, key]) => !!key === isPair).map(([item]) => item));
  return isItem && pairs.length > 0 && values.length > 0 ? { values, pairs } : undefined;
}

/** The inverse of `queryOf` and `idAsValue` for a search for words, whose pattern nobody would type; any other query as it is. @param {string} query */
export function typedOf(query) {
  if (!seeksWords(query)) return query;
  const id = query.match(/[\da-f]{1,32}(?=[|)\\])/gi)?.find((digits) => idAsValue(digits) === query);
  const items = filtersOf(query).flatMap(({ from, to }) => {
    const filter = query.slice(from, to);
    if (!seeksWords(filter)) return onlyFilter(filter) ?? [];
    const words = unquoted(tokens(asSubstring(filter))[3].text).slice(2, -2).replace(/\\(.)/gs, '$1');
    return /^[\p{L}\p{N}_./@-]+$/u.test(words) && !idIn(words) ? words : `"${words}"`;
  });
  return id ?? (queryOf(items.join(' ')) === query ? items.join(' ') : query);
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
const BOUNDARIES = /(?<=^\.\*)\\b|(?<!\\)\\b(?=\.\*$)/g;

/** A search for whole words as one for a substring; any other query is returned as it is. @param {string} query */
export const asSubstring = (query) =>
  replaceTokens(query, ({ text }, at, all) => {
    const isAnyValue = ANY_ATTRIBUTE.includes(all[at - 2]?.text) && all[at - 1].text === '=~' && text.startsWith('".*');
    if (!isAnyValue) return text;
    const pattern = unquoted(text).replaceAll(WORD_START, '').replace(BOUNDARIES, '');
    return pattern === unquoted(text) ? text : literal(pattern);
  });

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
  const value = unquoted(all[at + 2] ?? '');
  if (all[at + 1] === '=') return value.toLowerCase();
  const pattern = value.replace(/^(\(\?i\))?\.\*|(?<!\\)\.\*$/g, '').replace(/^\(\?i:(.*)\)$/, '$1');
  const text = pattern.replace(/\\(.)/g, '$1');
  return escapeRegex(text) === pattern ? text.toLowerCase() : '';
}

/** A whole value in single quotes, which has no escapes. */
const SINGLE_QUOTED = String.raw`(?<!\w)'[^']*'(?![^\s)&|])`;
/** A value without quotes ends at a space, `&&`, `||`, or a bracket that is not its own. */
const UNQUOTED = String.raw`[^\s()&|](?:[^\s()&|]|&(?!&)|\|(?!\|)|\([^\s()]*\))*`;
/** Only these keys take a colon, because any other text with one may be a value, such as the key of a cache. */
const COLON_PAIR = new RegExp(String.raw`${QUOTED}|${SINGLE_QUOTED}|(?<!\S)(service|operation|error|status|kind):(?=\S)`, 'gs');
/** Another text in quotes; or key, operator, value, and the space or `and` before another pair. */
const PAIR = new RegExp(
  String.raw`${QUOTED}|(?<![\w.:*-])([\w.:*-]+)\s*([=!]~|[!<>]?=|[<>])\s*(${QUOTED}|${SINGLE_QUOTED}|${UNQUOTED})(\s+(?:and\s+)?(?=[\w.(*]))?`,
  'gis',
);
/** A pair, with its key and the space before its operator; or a value. */
const ITEM = new RegExp(String.raw`([\w.:*-]+)(\s*)(?:[=!]~|[!<>]?=|[<>])\s*(?:${QUOTED}|${SINGLE_QUOTED}|[^\s=]\S*)|${QUOTED}|\S+`, 'gs');
const ALIASES = new Map([
  ['service', 'resource.service.name'],
  ['operation', 'name'],
]);
const QUALIFIED =
  /^((span|resource|event|link|parent|trace|instrumentation)?[.:]|(root|request)\.span\.|llm:|(name|status(Message)?|kind|duration|traceDuration|root(Service)?Name)$)/;
/** Fields whose values are keywords. */
const ENUMS = /^(span:)?(status|kind)$/;

/** Keys that mean an intrinsic if they have one of its values, as the page shows them. @type {[key: RegExp, value: RegExp, field: string][]} */
const LABELS = [
  [/^(error|failed)$/, /^(true|false)$/, 'span:failed'],
  [/^running$/, /^(true|false)$/, 'span:running'],
  [/^role$/, /^"?(request|call|health_check|detail)"?$/, 'span:role'],
];

/** The field that a typed key means. @param {string} key @param {string} [value] Of a pair */
export function fieldOf(key, value = 'true') {
  const alias = LABELS.find(([keys, values]) => keys.test(key) && values.test(value))?.[2] ?? ALIASES.get(key);
  return alias ?? (QUALIFIED.test(key) ? key : `.${key}`);
}

/** @type {(whole: string, key: string | undefined, operator: string, value: string, gap?: string) => string} */
function expandPair(whole, key, operator, value, gap) {
  if (key === undefined) return whole;
  const field = fieldOf(key, value);
  return `${field} ${operator} ${typedLiteral(field, operator, value)}${gap ? ' && ' : ''}`;
}

/** The TraceQL for the value of a pair. @param {string} field @param {string} operator @param {string} value */
function typedLiteral(field, operator, value) {
  const text = /^'(.*)'$/s.exec(value)?.[1] ?? value;
  if (ENUMS.test(field)) return text;
  if (value.startsWith('"')) return value;
  if (text !== value || operator.endsWith('~')) return literal(text);
  if (/^-?\d+$/.test(value) && Math.abs(Number(value)) >= 2 ** 63) return literal(value);
  // The number 1.10 also equals the text "1.1". The text "1.10" equals only itself and that number.
  if (field.includes('.') && /^!?=$/.test(operator) && /^-?(0\d+|\d+\.\d+)$/.test(value)) return literal(value);
  return /^(true|false|nil|-?\d+(\.\d+)?([nuµm]?s|m|h)?)$/.test(value) ? value : literal(value);
}

/** A pattern that matches only this text. @param {string} text */
export const escapeRegex = (text) => text.replace(/[.*+?^$(){}|[\]\\]/g, '\\$&');

export const FAILED = 'status = error';

/** @typedef {string | number | bigint | boolean} Value */

/**
 * Long integers are `BigInt`s, since they are often ids. Bytes are hexadecimal text, as in TraceQL. Lists, maps and empty values are `NaN`.
 * @param {import('../trace/spans.js').AnyValue} [value]
 * @returns {Value}
 */
export function scalarOf({ stringValue, boolValue, intValue, doubleValue, bytesValue } = {}) {
  if (bytesValue) return idOf(bytesValue);
  if (intValue !== undefined && !Number.isSafeInteger(Number(intValue))) return BigInt(intValue);
  return stringValue ?? boolValue ?? Number(intValue ?? doubleValue);
}

/** The end of a text that the node has cut in the answer of a search or a metrics query. */
const CUT_NOTE = /… \[[\d,]+ bytes; whole in its trace\]$/;
/** Longer texts, and those that were cut, are selected by their first `PREFIX_CHARS`, so that a query with twenty of them fits. */
export const EXACT_CHARS_MAX = 2048;
const PREFIX_CHARS = 500;
/** Traces and searches have this name also for a service without one. */
const UNKNOWN_SERVICE = 'unknown_service';
const SERVICE_NAMES = new Set(['resource.service.name', 'rootServiceName']);

/**
 * The condition on the spans whose field has this value. It is wider for a value without an exact literal.
 * @param {string} field
 * @param {Value} value `NaN` for any other kind of value
 */
export function equals(field, value) {
  if (typeof value === 'number' && !Number.isFinite(value)) return `${field} != nil`;
  if (typeof value === 'string') {
    const isInexact = value.length > EXACT_CHARS_MAX || CUT_NOTE.test(value);
    if (isInexact) return startsWith(field, value.replace(CUT_NOTE, ''));
    if (ENUMS.test(field)) return `${field} = ${value}`;
    if (value === UNKNOWN_SERVICE && SERVICE_NAMES.has(field)) return `(${field} = ${literal(value)} || !(${field} != ""))`;
  }
  return `${field} = ${literal(value)}`;
}

/** A range of texts rather than a regular expression, of which a query may have only 16. @param {string} field @param {string} text */
function startsWith(field, text) {
  const letters = Array.from(text.slice(0, 2 * PREFIX_CHARS)).slice(0, PREFIX_CHARS);
  // The next code point after these two is a surrogate, or does not exist.
  const last = letters.findLastIndex((letter) => letter !== '\uD7FF' && letter !== '\u{10FFFF}');
  const from = `${field} >= ${literal(letters.join(''))}`;
  if (last < 0) return from;
  const next = String.fromCodePoint((letters[last].codePointAt(0) ?? 0) + 1);
  return `(${from} && ${field} < ${literal(letters.slice(0, last).join('') + next)})`;
}

/** Attributes, and the intrinsics that a span may lack. */
export const OPTIONAL = /\.|^(llm|event|link):|^parent$|^span:(error|statement|failure|entry|peer|parentID)/;
/** Those of them whose value may be any text. */
const FREE_TEXT = /\.|^(llm:(model|provider|tool|conversation|user)|event:name|span:(error|statement|peer))$/;

/** TraceQL refuses `= nil` for the service name. @param {string} field */
const isAbsent = (field) => (field.endsWith('service.name') ? `!(${field} != nil)` : `${field} = nil`);

/** The fields whose value may be a list. */
const UNTYPED = /\.|^llm:(conversation|user)$/;
/** A list is selected by this many of its items. */
const ITEMS_MAX = 4;
/** This many conditions tell a list from the lists of other series, so that its link fits into a URL. */
const DIFFERENCES_MAX = 30;

/** The items of a label that stands for a list, with NaN for those without a literal. @param {string} field @param {Value | undefined} label @returns {Value[] | undefined} */
function listIn(field, label) {
  /** @param {any} item @returns {Value} */
  const valueOf = (item) => {
    if (item instanceof Digits) return /^-?\d+$/.test(`${item}`) ? BigInt(`${item}`) : Number(`${item}`);
    return typeof item === 'object' ? NaN : item;
  };
  return typeof label === 'string' && label.startsWith('[') && UNTYPED.test(field) ? parseJson(label)?.map(valueOf) : undefined;
}

/**
 * The condition on the spans of a series. Labels are ambiguous: a field without a value has none or "nil", and a list has its JSON.
 * @param {string} field
 * @param {Value | undefined} label
 */
export function labelIs(field, label) {
  if (label === undefined) return OPTIONAL.test(field) ? isAbsent(field) : `!(${field} != nil)`;
  const asSent = equals(field, label);
  if (label === 'nil' && OPTIONAL.test(field)) return FREE_TEXT.test(field) ? `(${isAbsent(field)} || ${asSent})` : isAbsent(field);
  const items = (listIn(field, label) ?? []).slice(0, ITEMS_MAX);
  return items.length > 0 ? `(${asSent} || (${items.map((item) => equals(field, item)).join(' && ')}))` : asSent;
}

/** The items of a label: those of a list, or else the label itself. @param {string} field @param {Value | undefined} label */
const itemsOf = (field, label) => (listIn(field, label) ?? (label === undefined || label === 'nil' ? [] : [label])).filter((item) => !Number.isNaN(item));

/**
 * The same for one of several series. A condition on a list holds if any item meets it, so lists with other items are ruled out.
 * @param {string} field
 * @param {Value | undefined} label
 * @param {(Value | undefined)[]} labels Those of all series
 */
export function labelAmong(field, label, labels) {
  const own = itemsOf(field, label);
  const differences = new Set();
  for (const other of own.length > 0 ? labels : []) {
    const items = itemsOf(field, other);
    if (!own.slice(0, ITEMS_MAX).every((item) => items.includes(item))) continue;
    const [further, lacking] = [items.find((item) => !own.includes(item)), own.find((item) => !items.includes(item))];
    if (further !== undefined) differences.add(`!(${equals(field, further)})`);
    else if (lacking !== undefined) differences.add(equals(field, lacking));
  }
  const all = [labelIs(field, label), ...differences].slice(0, DIFFERENCES_MAX + 1);
  return all.length > 1 ? `(${all.join(' && ')})` : all[0];
}

/**
 * The condition on a resource's name that the node counts as empty: it is absent, empty, no text, or longer than 256 bytes. TraceQL
 * cannot count bytes, so all names with more than 64 characters meet it.
 * @param {string} field
 */
export const isBlank = (field) => `!(${field} > "" && ${field} =~ ".{1,64}")`;

/** The node's percentiles are exact to 2 %. */
const PERCENTILE_MARGIN = 0.98;

/** Selects spans from a percentile upwards, including the one that it was taken from. @param {string} field @param {number} seconds */
export const atLeast = (field, seconds) => `${field} >= ${durationLiteral(seconds * PERCENTILE_MARGIN)}`;

/** The query without `with(…)` or a last comment, so that stages can be appended. @param {string} query */
export function withoutHints(query) {
  const all = tokens(query);
  const hints = all.findIndex(({ text }) => text === 'with');
  return textOf(query, hints < 0 ? all : all.slice(0, hints));
}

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
  return { population: withoutFilters(query, symptoms), symptom: symptoms.join(' && ') };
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
 * A value in TraceQL.
 * @param {Value} value A number is finite
 * @returns {string}
 */
export function literal(value) {
  // TraceQL reads all the escapes that JSON writes.
  if (typeof value === 'string') return JSON.stringify(value.toWellFormed());
  // Digits are read without their sign, and these would not fit into 64 bits.
  if (value === -(2n ** 63n)) return 'minInt';
  // JavaScript pads a large double with zeros, which would be read as another integer.
  return typeof value === 'number' && Math.abs(value) > Number.MAX_SAFE_INTEGER ? value.toExponential() : String(value);
}

/** The text of a string literal or of a quoted key; any other token as it is. @param {string} token */
export function unquoted(token) {
  if (token.startsWith('\x60')) return token.slice(1).replace(/\x60$/, '');
  return token.replace(/^"|"$/g, '').replace(/\\(u[\da-fA-F]{4}|["\\bfnrt])/g, (escape) => JSON.parse(`"${escape}"`));
}

/** A field without the quotes of its key. @param {string} field */
export const unquotedField = (field) => field.replace(QUOTED_TEXTS, unquoted);

/** @param {string} service */
export const serviceIs = (service) => (service ? equals('resource.service.name', service) : isBlank('resource.service.name'));

/** Spans of traces that begin with this operation. @param {{ service: string, name: string }} root */
export function rootIs({ service, name }) {
  const named = equals('rootName', name);
  return service ? `${equals('rootServiceName', service)} && ${named}` : named;
}

/** A TraceQL duration literal, rounded down. @param {number} seconds */
export function durationLiteral(seconds) {
  const [size, unit] = seconds >= 1 ? [1, 's'] : seconds >= 1e-3 ? [1e-3, 'ms'] : [1e-6, 'us'];
  return `${Math.floor((seconds / size) * 100) / 100}${unit}`;
}

/**
 * An attribute's name in TraceQL, quoted if necessary: `span."a b"`. Unlike a string, it has escapes only for quotes and backslashes.
 * @param {string} scope
 * @param {string} name
 * @returns {string}
 */
export const attribute = (scope, name) =>
  `${scope}.${/^[\p{L}\p{N}_.:/@-]+$/u.test(name) ? name : `"${name.replace(/["\\]/g, '\\$&')}"`}`;

/** Whether a query can name this key or field. The node refuses a NUL in a query, and a key has no escape for it. @param {string} name */
export const isQueryable = (name) => !name.includes('\0');

/** The places of a query's filters, with their braces. @param {string} query */
export function filtersOf(query) {
  const filters = [];
  let open = -1;
  for (const { text, from, to } of tokens(query)) {
    if (text === '{' && open < 0) open = from;
    else if (text === '}' && open >= 0) {
      filters.push({ from: open, to });
      open = -1;
    }
  }
  return filters;
}

/**
 * The first filter of a query: the text before its braces, in them and after them.
 * @param {string} query
 * @returns {[before: string, inside: string, after: string] | undefined}
 */
function parts(query) {
  const [first] = filtersOf(query);
  return first && [query.slice(0, first.from), query.slice(first.from + 1, first.to - 1), query.slice(first.to)];
}

/** A condition as an operand of `&&`, beside which an `||` without brackets would mean something else. @param {string} condition */
const asOperand = (condition) => (split(condition, '||').length > 1 ? `(${condition})` : condition);

/**
 * The query with one more condition in its first filter; a duplicate or empty condition changes nothing.
 * @param {string} query
 * @param {string} condition
 * @returns {string}
 */
export function withFilter(query, condition) {
  const [before, inside, after] = parts(query) ?? ['', '', ''];
  const operands = conditions(inside).map(asOperand);
  if (!condition || operands.includes(asOperand(condition))) return query;
  return `${before}{ ${[...operands, asOperand(condition)].join(' && ')} }${after}`;
}

/**
 * The texts before and after the place for one more condition: in a filter that is the last stage, or else in the first one.
 * @param {string} query
 * @returns {[before: string, after: string]}
 */
export function aroundNextCondition(query) {
  const last = filtersOf(query).at(-1)?.from ?? 0;
  const skipped = tokens(query.slice(0, last)).at(-1)?.text === '|' ? query.slice(0, last) : '';
  const [before, inside, after] = parts(query.slice(skipped.length)) ?? ['', '', ''];
  return [`${skipped}${before}{ ${[...conditions(inside).map(asOperand), ''].join(' && ')}`, ` }${after}`];
}

/**
 * The query without those of these conditions that are operands of the outermost `&&`.
 * @param {string} query
 * @param {string[]} unwanted
 * @returns {string}
 */
export function withoutFilters(query, unwanted) {
  if (unwanted.length === 0) return query;
  const [before, inside, after] = parts(query) ?? ['', '', ''];
  const removed = new Set(unwanted);
  const rest = conditions(inside).filter((part) => !removed.has(part));
  return before + (rest.length > 0 ? `{ ${rest.join(' && ')} }` : '{ }') + after;
}

/** @param {string} query @param {string} condition */
export const withoutFilter = (query, condition) => withoutFilters(query, [condition]);

/**
 * The conjuncts of a filter: the operands of the outermost `&&`.
 * @param {string} inside the text between the braces
 * @returns {string[]}
 */
export const conditions = (inside) => (split(inside, '||').length > 1 ? [textOf(inside, tokens(inside))] : split(inside, '&&'));

/**
 * The conditions of a query that is one filter and nothing else.
 * @param {string} query
 * @returns {string[] | undefined}
 */
export function onlyFilter(query) {
  const [before = '', inside = '', after = ''] = parts(query) ?? ['?'];
  return tokens(before + after).length === 0 ? conditions(inside) : undefined;
}

/** Whether the node can evaluate a query within one trace, to mark its spans. @param {string} query */
export const marksSpans = (query) => !!onlyFilter(query) && !tokens(query).some(({ text }) => text === 'link:wait');

/**
 * Splits at an operator outside brackets.
 * @param {string} inside
 * @param {string} operator
 */
export function split(inside, operator) {
  /** @type {Token[][]} */
  const operands = [[]];
  let depth = 0;
  for (const token of tokens(inside)) {
    if (token.text === '(') depth += 1;
    else if (token.text === ')') depth -= 1;
    if (token.text === operator && depth === 0) operands.push([]);
    else operands[operands.length - 1].push(token);
  }
  return operands.map((operand) => textOf(inside, operand)).filter(Boolean);
}

/** @typedef {{ text: string, from: number, to: number }} Token */

const COMMENT = String.raw`//[^\n]*|/\*.*?(?:\*/|$)`;
const STRING = String.raw`${QUOTED}|\x60[^\x60]*\x60?`;
const SIGN = String.raw`&&|\|\||&?(?:->>|<<-|>>|<<|!>>|!<<)|[!=<>]=|[=!]~|[{}()|,=<>!+*/^~]`;
/** After its dot a name may have quoted parts, and backticks and slashes mean nothing. */
const NAME = String.raw`[a-z]*\.(?:[^\s{}()|,=<>!"&]+|${QUOTED})*`;
const WORD = String.raw`[^\s{}()|,=<>!"\x60&/]+`;
const TOKEN = new RegExp(String.raw`(${COMMENT})|${STRING}|${SIGN}|${NAME}|${WORD}|\S`, 'gs');

/** Comments are left out. @param {string} query @returns {Token[]} */
export function tokens(query) {
  const matches = [...query.matchAll(TOKEN)].filter(([, comment]) => !comment);
  return matches.map(({ 0: text, index }) => ({ text, from: index, to: index + text.length }));
}

/** The text from the first of some tokens to the last. @param {string} query @param {Token[]} some */
export const textOf = (query, some) => query.slice(some[0]?.from ?? 0, some.at(-1)?.to ?? 0);

/** @param {string} query @param {(token: Token, at: number, all: Token[]) => string} replacement */
export function replaceTokens(query, replacement) {
  const all = tokens(query);
  const replaced = all.map((token, at) => query.slice(all[at - 1]?.to ?? 0, token.from) + replacement(token, at, all));
  return replaced.join('') + query.slice(all.at(-1)?.to ?? 0);
}

/** Whether a token ends inside quotes, which would swallow a space after it. @param {string} token */
const isUnclosed = (token) => tokens(`${token} `)[0]?.to > token.length;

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
 * The end of the token at the caret. A quote that was just opened would reach into the next condition.
 * @param {string} query
 * @param {number} caret
 */
function endOfTyped(query, caret) {
  const all = tokens(query);
  const hasOpenQuote = isUnclosed(all.at(-1)?.text ?? '');
  if (hasOpenQuote) return caret + (/^[^\s{}()|,=<>!"&]*/.exec(query.slice(caret))?.[0].length ?? 0);
  return all.find(({ to }) => to >= caret)?.to ?? caret;
}

/**
 * @param {string} query
 * @param {number} caret
 * @returns {Place}
 */
export function placeAt(query, caret) {
  const all = tokens(query.slice(0, caret));
  const closing = all.findLast(({ text }) => text === '}');
  const operator = closing && /^[\s)]*(&?[-<>]+)$/.exec(query.slice(closing.to, caret))?.[1];
  if (operator) return { kind: 'operator', from: caret - operator.length, to: caret, typed: operator, name: '', before: '{ }' };
  const last = all.at(-1);
  // A word that the caret touches is being typed; operators and closed strings are complete.
  const isTyped = last?.to === caret && (/^[\p{L}\p{N}_.]/u.test(last.text) || isUnclosed(last.text));
  const from = isTyped ? (all.pop()?.from ?? 0) : caret;
  const to = isTyped ? endOfTyped(query, caret) : caret;
  const open = all.findLast(({ text }) => text === '{' || text === '}');
  const start = all.findLast(({ text }) => STARTS.includes(text));
  const [name = '', previous = ''] = ['', '', ...all.map(({ text }) => text)].slice(-2);
  const kind = open?.text !== '{' ? 'none' : [...STARTS, '!'].includes(previous) ? 'name' : OPERATORS.includes(previous) ? 'value' : 'none';
  const before = start?.text === '&&' ? `${query.slice(open?.from, start.from)}}` : '{ }';
  return { kind, from, to, typed: query.slice(from, caret), name: kind === 'value' ? name : '', before };
}
