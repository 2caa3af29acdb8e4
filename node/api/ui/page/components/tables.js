/** Tables of metrics: paging, sorting, the cell of failures, and redrawing without losing the focus. */

/** @import { Child } from '../core/dom.js' */
/** @import { Series } from '../core/metrics.js' */
import { button, el, replace, set, table } from '../core/dom.js';
import { percent } from '../core/format.js';
import { failedOf, total } from '../core/metrics.js';
import { ERRORS_BAD, FAILURE } from '../core/requests.js';
import { FAILED, withFilter } from '../core/traceql.js';
import { href } from '../core/url_state.js';

/** A share of failures, as a link to them. Only an unhealthy one is red. @param {number} share @param {string} q */
const shareLink = (share, q) =>
  share > 0 ? el(share >= ERRORS_BAD ? 'a.error' : 'a', { href: href({ q }) }, percent(Math.min(1, share))) : share === 0 ? percent(0) : '–';

/** The share of spans with the status error. @param {Series[]} series By status @param {string} filter */
export const failedShare = (series, filter) => shareLink(total(failedOf(series)) / total(series), withFilter(filter, FAILED));

/** @param {import('../core/counts.js').Share | null | undefined} share @param {string} filter */
export const failures = (share, filter) => shareLink(share ? share.failed / share.count : NaN, withFilter(filter, FAILURE));

/**
 * A table that shows its first rows, and three times as many per click. Rows are built only if shown.
 * @param {string} name
 * @param {Record<string, string>} heads
 * @param {number} limit
 * @param {string} empty Shown without rows
 * @param {(table: HTMLElement) => HTMLElement} [decorate]
 */
export function pagedTable(name, heads, limit, empty, decorate = (plain) => plain) {
  const element = el('div');
  /**
   * @param {(() => Child[])[]} rows
   * @param {typeof heads} [columns]
   */
  function show(rows, columns = heads) {
    // One more row takes no more space than the button.
    const cells = (rows.length > limit + 1 ? rows.slice(0, limit) : rows).map((row) => row());
    const more = (/** @type {number} */ wanted) => () => {
      limit = wanted;
      show(rows, columns);
    };
    const buttons = [
      rows.length > 3 * limit && button('Show more', more(3 * limit), { class: 'link' }),
      button(`Show all ${rows.length}`, more(Infinity), { class: 'link' }),
    ];
    refresh(
      element,
      rows.length > 0 ? decorate(table(name, columns, cells)) : el('p.soft', empty),
      rows.length > cells.length && el('p.links', buttons),
    );
  }
  return { element, show };
}

/**
 * The order of a table, which a click on a head changes: numbers descend first, and names ascend.
 * @template T
 * @param {Record<string, (item: T) => string | number>} keys By head
 * @param {() => void} redraw
 */
export function sorter(keys, redraw) {
  let by = '';
  let isDown = true;
  /** @param {string} head @param {boolean} isNumber */
  function choose(head, isNumber) {
    isDown = head === by ? !isDown : isNumber;
    by = head;
    redraw();
  }
  /** @param {T} a @param {T} b */
  const ascending = (a, b) => Number(keys[by](a) > keys[by](b)) - Number(keys[by](a) < keys[by](b));
  return {
    /** @param {T[]} items */
    sorted: (items) => (by ? items.toSorted((a, b) => (isDown ? ascending(b, a) : ascending(a, b))) : items),
    /** @param {HTMLElement} element */
    decorate(element) {
      for (const cell of element.querySelectorAll('thead th')) {
        const head = cell.textContent;
        if (head in keys) replace(cell, button(head, () => choose(head, cell.matches('.number')), { class: 'link' }));
        if (head === by) set(cell, { 'aria-sort': isDown ? 'descending' : 'ascending' });
      }
      return element;
    },
  };
}

/**
 * Redraws a part and restores the keyboard focus in it.
 * @param {HTMLElement} part
 * @param {...Child} children
 */
export function refresh(part, ...children) {
  /** @returns {any[]} */
  const controls = () => [...part.querySelectorAll('a, button')];
  const active = document.activeElement;
  const at = controls().indexOf(active);
  replace(part, children);
  const identity = (/** @type {Element | null} */ control) => control?.getAttribute('href') ?? control?.textContent;
  if (at >= 0) (controls().find((each) => identity(each) === identity(active)) ?? controls()[at])?.focus();
}
