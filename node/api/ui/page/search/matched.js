/** The column "Matched" of a search: the attributes that hold a searched value, or the span that is still running. */

/** @import { KeyValue } from '../trace/spans.js' */
import { el } from '../core/dom.js';
import { hasNeverEnded, runningText } from '../core/running.js';
import { plainText } from '../trace/attribute_value.js';

/** @typedef {{ spanID: string, name?: string, startTimeUnixNano?: string, durationNanos?: string, attributes?: KeyValue[] }} MatchedSpan */

/** Characters of a value before the match, and after it. */
const [BEFORE_MAX, AFTER_MAX] = [16, 200];

/**
 * The part of a value around its first match. Pure.
 * @param {string} value
 * @param {string} wanted In lower case; empty for a pattern that is no plain text
 * @returns {[before: string, match: string, after: string]}
 */
export function excerpt(value, wanted) {
  const at = wanted ? value.toLowerCase().indexOf(wanted) : -1;
  if (at < 0) return [value.slice(0, AFTER_MAX), '', ''];
  const end = at + wanted.length;
  return [
    at > BEFORE_MAX ? `…${value.slice(at - BEFORE_MAX, at)}` : value.slice(0, at),
    value.slice(at, end),
    value.slice(end, end + AFTER_MAX),
  ];
}

/** @param {MatchedSpan[]} spans @param {string} wanted */
export function matchedValues(spans, wanted) {
  const all = spans.flatMap(({ attributes = [] }) =>
    attributes.map(({ key = '', value }) => ({ key, parts: excerpt(plainText(value), wanted) })),
  );
  // The node also lists the attributes of the query's other conditions.
  const marked = all.filter(({ parts }) => parts[1]);
  const shown = [...new Map((marked.length > 0 ? marked : all).map(({ key, parts }) => [key, parts]))];
  return el(
    'span.value-matches',
    { title: shown.map(([key, parts]) => `${key} = ${parts.join('')}`).join('\n') },
    shown.map(([key, [before, match, after]]) =>
      el('span', el('span.key', key), ' ', el('code', before, match && el('mark', match), after), ' '),
    ),
  );
}

/** @param {MatchedSpan} span */
export function runningSpan({ name, durationNanos = '0' }) {
  const soFar = Number(durationNanos);
  return [el(`span.${hasNeverEnded(soFar) ? 'warning' : 'running'}`, runningText(soFar)), ' ', name];
}
