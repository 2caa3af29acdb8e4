/**
 * A virtualised list, which renders only the visible rows: one tall element, and in it as many rows as fit and eight
 * more, which are filled again while it scrolls. All rows have one height.
 *
 * The focus stays on the list; `aria-activedescendant` names the selected row, which therefore always exists.
 */

import { el, hasModifier, replace, set } from '../core/dom.js';

/** @import { Child, Props } from '../core/dom.js' */

/** Pixels of a row. */
const HEIGHT = 24;
/** Rows beyond each edge of the screen. */
const MORE = 4;
let lists = 0;

/**
 * @typedef {object} RowsOptions
 * @property {string} label The accessible name
 * @property {string} kind The class of its rows, which gives the widths of the columns
 * @property {Record<string, Child>} columns Column headers, by the class of their cells
 * @property {'grid' | 'treegrid'} [role]
 * @property {(index: number) => [props: Props & { class?: string }, ...cells: Child[]]} fill
 * @property {(index: number) => void} select After keys or the pointer have selected a row
 * @property {(index: number) => void} open After Enter
 * @property {(key: string, index: number) => boolean} [key] Sees each key first; `true`: handled
 * @property {() => void} [end] The last row is on screen: more may be loaded
 */

/**
 * @typedef {object} Rows
 * @property {HTMLElement} element The scrolling container; the caller sets its height
 * @property {HTMLElement} header
 * @property {number} selected -1: none
 * @property {(count: number) => void} setCount Redraws with this many rows
 * @property {() => void} refresh Fills the rows on screen again
 * @property {(index: number, options?: { scroll?: boolean }) => void} select Selects without calling the `select` callback
 * @property {() => void} close
 */

/** Deeper levels are indented no further, so that names stay on screen; screen readers still get the level. */
const LEVELS_MAX = 18;

/**
 * A tree cell, indented by the row's depth.
 * @param {number} depth
 * @param {...Child} children
 */
export const indented = (depth, ...children) =>
  el('div.indent', { style: { 'padding-left': `${12 * Math.min(depth, LEVELS_MAX)}px` } }, children);

/** @param {RowsOptions} options @returns {Rows} */
export function virtualList({ label, kind, columns, role = 'grid', fill, ...on }) {
  lists += 1;
  const id = `rows${lists}`;
  const names = Object.keys(columns);
  const header = el(
    `div.head.${kind}`,
    { role: 'row', 'aria-rowindex': 1 },
    names.map((name) => el(`div.${name}`, { role: 'columnheader' }, columns[name])),
  );
  const space = el('div.space', { role: 'rowgroup' });
  const element = el(
    'div.rows',
    { role, 'aria-label': label, 'aria-colcount': names.length, tabindex: 0, onkeydown: pressed, onscroll: render },
    header,
    space,
  );
  /** Rows on screen by their index. @type {Map<number, HTMLElement>} */
  const shown = new Map();
  let count = 0;
  let selected = -1;

  /** @param {number} index */
  function draw(index) {
    const row =
      shown.get(index) ??
      el('div', {
        role: 'row',
        id: `${id}-${index}`,
        'aria-rowindex': index + 2,
        style: { top: `${index * HEIGHT}px` },
        onclick: () => choose(index),
      });
    const [{ class: more = '', ...props }, ...cells] = fill(index);
    set(row, { class: `row ${kind} ${more}`, 'aria-selected': index === selected, ...props });
    replace(
      row,
      cells.map((cell, at) => el(`div.${names[at]}`, { role: 'gridcell' }, cell)),
    );
    if (!shown.has(index)) space.append(row);
    shown.set(index, row);
  }

  const visible = () => Math.max(0, element.clientHeight - header.offsetHeight);

  function render() {
    const first = Math.max(0, Math.floor(element.scrollTop / HEIGHT) - MORE);
    const last = Math.min(count, Math.ceil((element.scrollTop + visible()) / HEIGHT) + MORE);
    for (const [index, row] of shown) {
      if ((index >= first && index < last) || index === selected) continue;
      shown.delete(index);
      row.remove();
    }
    for (let index = first; index < last; index += 1) if (!shown.has(index)) draw(index);
    if (selected >= 0 && !shown.has(selected)) draw(selected);
    if (last === count && count > 0) on.end?.();
  }

  /** @param {number} index @param {{ scroll?: boolean }} [how] */
  function select(index, { scroll = true } = {}) {
    shown.get(selected)?.setAttribute('aria-selected', 'false');
    selected = index < count ? index : -1;
    const top = selected * HEIGHT;
    if (scroll && selected >= 0) element.scrollTop = Math.min(top, Math.max(element.scrollTop, top + HEIGHT - visible()));
    render();
    shown.get(selected)?.setAttribute('aria-selected', 'true');
    set(element, { 'aria-activedescendant': selected < 0 ? null : `${id}-${selected}` });
  }

  /** @param {number} index */
  function choose(index) {
    select(index);
    on.select(selected);
  }

  /** @param {KeyboardEvent} event */
  function pressed(event) {
    // A button or a field in a row has its own keys.
    if (event.target !== element || hasModifier(event)) return;
    const page = Math.floor(visible() / HEIGHT) - 1;
    const to = { ArrowDown: selected + 1, ArrowUp: selected - 1, PageDown: selected + page, PageUp: selected - page, Home: 0, End: count }[
      event.key
    ];
    if (on.key?.(event.key, selected)) event.preventDefault();
    else if (to !== undefined && count > 0) {
      event.preventDefault();
      choose(Math.max(0, Math.min(count - 1, to)));
    } else if (event.key === 'Enter' && selected >= 0) {
      event.preventDefault();
      on.open(selected);
    }
  }

  const resized = new ResizeObserver(render);
  resized.observe(element);

  return {
    element,
    header,
    get selected() {
      return selected;
    },
    setCount(to) {
      count = to;
      space.style.height = `${count * HEIGHT}px`;
      set(element, { 'aria-rowcount': count + 1 });
      shown.clear();
      replace(space);
      select(selected, { scroll: false });
    },
    refresh: () => [...shown.keys()].forEach(draw),
    select,
    close: () => resized.disconnect(),
  };
}
