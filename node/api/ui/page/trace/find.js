/**
 * Finds rows in a trace: those that contain a text, and the first failure. Pure.
 */

/** @import { Row } from './tree.js' */
import { idOf } from '../core/format.js';
import { SPAN } from './tree.js';
import { attributesContain } from './attribute_value.js';

/**
 * Rows of spans whose service, name, id, keys or values contain the text, ignoring case.
 * @param {Row[]} rows
 * @param {string} text
 * @returns {Row[]}
 */
export function findText(rows, text) {
  const wanted = text.trim().toLowerCase();
  if (wanted === '') return [];
  /** @param {string} [each] */
  const contains = (each = '') => each.toLowerCase().includes(wanted);
  const isId = /^[0-9a-f]{4,16}$/.test(wanted);
  const resources = new Map(rows.map(({ span: { resource } }) => [resource, false]));
  for (const resource of resources.keys()) resources.set(resource, attributesContain(resource.attributes, wanted));
  return rows.filter(({ kind, span: { name, resource, sent } }) => {
    if (kind !== SPAN) return false;
    const { spanId, attributes, events = [], status } = sent;
    return (
      resources.get(resource) ||
      [name, status?.message].some(contains) ||
      (isId && idOf(spanId).includes(wanted)) ||
      [{ attributes }, ...events].some((each) => contains(each.name) || attributesContain(each.attributes, wanted))
    );
  });
}

/**
 * The failed span that ended first, of those that no failed span below explains.
 * @param {Row[]} failed
 * @returns {Row | undefined}
 */
export function firstFailure(failed) {
  const explained = new Set();
  for (const row of failed) {
    for (let above = row.parent; above && !explained.has(above); above = above.parent) explained.add(above);
  }
  return failed.filter((row) => !explained.has(row)).sort((a, b) => a.span.end - b.span.end)[0];
}

/**
 * The next of these rows after `row`, or before it; wraps around at the end.
 * @param {Row[]} rows In the order of the tree.
 * @param {Row} row
 * @param {1 | -1} direction
 * @returns {Row | undefined}
 */
export function nextOf(rows, { at }, direction) {
  if (direction > 0) return rows.find((each) => each.at > at) ?? rows[0];
  return rows.findLast((each) => each.at < at) ?? rows.at(-1);
}
