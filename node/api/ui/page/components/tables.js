/** Tables of metrics: paging, the cell of failures, and redrawing without losing the focus. */

/** @import { Child } from '../core/dom.js' */
/** @import { Series } from '../core/metrics.js' */
import { button, el, replace, table } from '../core/dom.js';
import { percent } from '../core/format.js';
import { failedOf, total } from '../core/metrics.js';
import { FAILED, withFilter } from '../core/traceql.js';
import { href } from '../core/url_state.js';
import { attempt } from './error_view.js';

/** The share of failed spans, as a link to them. @param {Series[]} series By status @param {string} filter */
export function failedShare(series, filter) {
  const share = total(failedOf(series)) / total(series);
  return share > 0 ? el('a.error', { href: href({ q: withFilter(filter, FAILED) }) }, percent(share)) : share === 0 ? percent(0) : '–';
}

/**
 * A table that shows its first rows, and three times as many per click. Rows are built one after the other, and only if shown.
 * @param {string} name
 * @param {Record<string, string>} heads
 * @param {number} limit
 * @param {string} empty Shown without rows
 */
export function pagedTable(name, heads, limit, empty) {
  const element = el('div');
  /** @param {(() => Child[] | Promise<Child[]>)[]} rows */
  async function show(rows) {
    const cells = [];
    // One more row takes no more space than the button.
    for (const row of rows.length > limit + 1 ? rows.slice(0, limit) : rows) cells.push(await row());
    const more = () => {
      limit *= 3;
      attempt(element, () => show(rows));
    };
    refresh(
      element,
      rows.length > 0 ? table(name, heads, cells) : el('p.soft', empty),
      rows.length > cells.length && el('p.soft', `${cells.length} of ${rows.length}, `, button('more', more, { class: 'link' })),
    );
  }
  return { element, show };
}

/**
 * Redraws a part and restores the keyboard focus in it.
 * @param {HTMLElement} part with one button at most
 * @param {...Child} children
 */
export function refresh(part, ...children) {
  /** @returns {any[]} */
  const controls = () => [...part.querySelectorAll('a, button')];
  const active = document.activeElement;
  const at = controls().indexOf(active);
  replace(part, children);
  if (at >= 0) (controls().find((each) => each.getAttribute('href') === active?.getAttribute('href')) ?? controls()[at])?.focus();
}
