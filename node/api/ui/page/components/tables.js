/** Tables of metrics: paging, sorting, and the cells that link a figure to its spans. */

/** @import { Share } from '../core/counts.js' */
/** @import { Child } from '../core/dom.js' */
/** @import { Scope } from '../core/scope.js' */
import { button, el, replace, set, table } from '../core/dom.js';
import { count, percent } from '../core/format.js';
import { ERRORS_BAD, FAILURE } from '../core/requests.js';
import { withFilter } from '../core/traceql.js';

/** A number of spans, as a link to them. @param {Scope} scope @param {string} q @param {number} spans @param {Child} [text] */
export const countCell = (scope, q, spans, text = count(spans)) => el('a.count', { href: scope.countLink(q, spans), title: 'Show spans' }, text);

/** A share of failures, as a link to them. Only an unhealthy one is red. @param {Scope} scope @param {string} q The failed spans @param {Share} share */
export function shareCell(scope, q, { failed, count: all }) {
  const share = failed / all;
  if (!(share > 0)) return share === 0 ? percent(0) : '–';
  return el(`a.share.${share >= ERRORS_BAD ? 'error' : ''}`, { href: scope.countLink(q, failed), title: `${count(failed)} failed` }, percent(Math.min(1, share)));
}

/** @param {Scope} scope @param {string} filter All the spans @param {Share | null | undefined} share */
export const failures = (scope, filter, share) => (share ? shareCell(scope, withFilter(filter, FAILURE), share) : '–');

/** @type {Record<string, number>} */
const UNITS = { ns: 1e-9, µs: 1e-6, ms: 1e-3, min: 60, h: 3600, d: 86_400 };

/** What a cell is sorted by: the figure that it shows, or its text. Pure. @param {string} text @param {boolean} isNumber */
export function sortKey(text, isNumber) {
  // Only the times of other days begin with their date.
  if (!isNumber) return /^\d\d:\d\d/.test(text) ? `today ${text}` : text === 'from the start' ? '' : text.toLowerCase();
  const parts = Array.from(text.replaceAll(',', '').matchAll(/([\d.]+)(?: ([a-zµ]+))?/g), ([, digits, unit]) => Number(digits) * (UNITS[unit] ?? 1));
  return parts.length > 0 ? parts.reduce((sum, part) => sum + part) : -1;
}

/** The columns of curves and links. */
const UNSORTED = /^(curve|wide|examples)$/;

/**
 * A table that shows its first rows, and three times as many per click. A click on a head sorts it: numbers descend first, and names
 * ascend. Until then, rows are built only if shown.
 * @param {string} name
 * @param {Record<string, string>} heads
 * @param {number} limit
 * @param {string} empty Shown without rows
 */
export function pagedTable(name, heads, limit, empty) {
  const element = el('div');
  let by = '';
  let isDown = true;

  /** @param {(() => Child[])[]} rows @param {typeof heads} columns */
  function sorted(rows, columns) {
    const at = Object.keys(columns).indexOf(by);
    if (at < 0) return rows;
    const keyed = rows.map((row) => ({ row, key: sortKey(el('div', [row()[at]]).textContent, columns[by] === 'number') }));
    return keyed.sort((a, b) => (isDown ? -1 : 1) * (Number(a.key > b.key) - Number(a.key < b.key))).map(({ row }) => row);
  }

  /** @param {(() => Child[])[]} rows @param {typeof heads} [columns] */
  function show(rows, columns = heads) {
    // One more row takes no more space than the button.
    const cells = sorted(rows, columns).slice(0, rows.length > limit + 1 ? limit : undefined).map((row) => row());
    /** @param {() => unknown} change */
    const redraw = (change) => () => {
      change();
      show(rows, columns);
    };
    const drawn = table(name, columns, cells);
    for (const cell of drawn.querySelectorAll('thead th')) {
      const head = cell.textContent;
      const choose = redraw(() => ([by, isDown] = [head, head === by ? !isDown : columns[head] === 'number']));
      if (!UNSORTED.test(columns[head])) replace(cell, button(head, choose, { class: 'link' }));
      if (head === by) set(cell, { 'aria-sort': isDown ? 'descending' : 'ascending' });
    }
    const buttons = [
      rows.length > 3 * limit && button('Show more', redraw(() => (limit *= 3)), { class: 'link' }),
      button(`Show all ${rows.length}`, redraw(() => (limit = Infinity)), { class: 'link' }),
    ];
    replace(element, rows.length > 0 ? drawn : el('p.soft', empty), rows.length > cells.length && el('p.links', buttons));
  }
  return { element, show };
}
