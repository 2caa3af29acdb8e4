/**
 * Attribute values as text: raw to copy, on several lines to read, and as a condition of TraceQL. Pure.
 */

/** @import { AnyValue, KeyValue } from './spans.js' */
import { idOf } from '../core/format.js';
import { indentedJson } from '../core/json.js';
import { attribute, equals, isQueryable, literal, scalarOf } from '../core/traceql.js';

/** Conditions with longer values would not fit into a URL. */
const CONDITION_CHARS_MAX = 1000;
const JSON_CHARS_MAX = 100_000;
/** Shorter values are read on one line. */
const LINE_CHARS_MAX = 60;
const SQL = /^\s*(select|insert|update|delete|with|merge|replace)\s/i;
/** Quoted parts, which stay as they are, or the space before a word that begins a line of SQL. A run of spaces is tried only at its start. */
const SQL_PARTS =
  /('[^']*'|"[^"]*"|\x60[^\x60]*\x60)|(?<!\s|\b(?:left|right|inner|outer|full|cross|delete))\s+(?=(?:from|where|group by|having|order by|limit|values|set|returning|union|on conflict|(?:(?:left|right|inner|outer|full|cross) ){0,2}join)\b)/gi;

/**
 * The value as it was sent: a string is itself, lists and maps are JSON, and bytes are hexadecimal, as queries find them.
 * @param {AnyValue | undefined} value
 * @returns {string}
 */
export function plainText(value) {
  const plain = toPlain(value);
  return typeof plain === 'string' ? plain : JSON.stringify(plain);
}

/**
 * @param {AnyValue | undefined} value
 * @returns {unknown} Numbers of 64 bits are strings of digits in a list, where JSON would round them.
 */
export function toPlain(value = {}) {
  const { arrayValue, kvlistValue } = value;
  if (arrayValue) return (arrayValue.values ?? []).map((each) => toPlain(each));
  if (kvlistValue) return Object.fromEntries((kvlistValue.values ?? []).map(({ key = '', value }) => [key, toPlain(value)]));
  const plain = value.stringValue ?? (value.bytesValue && idOf(value.bytesValue)) ?? value.boolValue ?? value.intValue ?? value.doubleValue ?? '';
  return typeof plain === 'number' ? String(plain) : plain;
}

/**
 * Long JSON and SQL on several lines, all else as it is.
 * @param {string} text
 * @returns {string}
 */
export function readable(text) {
  if (text.length <= LINE_CHARS_MAX) return text;
  const json = /^\s*[[{]/.test(text) && text.length <= JSON_CHARS_MAX && indentedJson(text);
  if (json) return json;
  if (SQL.test(text) && !text.includes('\n')) return text.trim().replace(SQL_PARTS, (_, quoted) => quoted ?? '\n');
  return text;
}

/**
 * Whether any text of an attribute contains the lower-case search term.
 * @param {KeyValue[] | undefined} attributes
 * @param {string} text
 * @returns {boolean}
 */
export function attributesContain(attributes, text) {
  return !!attributes?.some(({ key = '', value }) => key.toLowerCase().includes(text) || plainText(value).toLowerCase().includes(text));
}

/**
 * An attribute as a condition of TraceQL, with the type that it was sent with: `span.http.status = 200`. Undefined for
 * values that cannot be compared: lists, maps and very long texts; and for a key that no query can name.
 * @param {'span' | 'resource' | 'event' | 'link' | 'instrumentation'} scope
 * @param {KeyValue} attribute
 * @param {'=' | '!='} [operator]
 * @returns {string | undefined}
 */
export function condition(scope, { key = '', value = {} }, operator = '=') {
  const scalar = scalarOf(value);
  const hasLiteral = typeof scalar !== 'number' || Number.isFinite(scalar);
  if (!hasLiteral || !isQueryable(key) || literal(scalar).length > CONDITION_CHARS_MAX) return undefined;
  const field = attribute(scope, key);
  const found = equals(field, scalar);
  if (operator === '=') return found;
  const isWider = found.startsWith('(');
  return isWider ? `!${found}` : `${field} != ${literal(scalar)}`;
}
