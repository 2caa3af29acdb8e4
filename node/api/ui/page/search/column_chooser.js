/** The dialog in which the columns of a search are chosen. */

import { dialog } from '../components/dialog.js';
import { attempt } from '../components/error_view.js';
import { attributeNames } from '../components/query_input.js';
import { el, replace } from '../core/dom.js';

const LISTED_MAX = 200;

/**
 * @param {string[]} columns
 * @param {Record<string, string | number>} params The query and window whose attributes are offered
 * @param {(columns: string[]) => void} choose
 */
export function chooseColumns(columns, params, choose) {
  const chosen = new Set(columns);
  let names = columns;
  const list = el('div.choices');
  /** @type {HTMLInputElement} */
  const find = el('input.box', { 'aria-label': 'Find an attribute', placeholder: 'Find an attribute', autofocus: true, oninput: draw });

  function draw() {
    const wanted = names.filter((name) => name.toLowerCase().includes(find.value.trim().toLowerCase()));
    /** @param {string} name */
    const box = (name) =>
      el('input', { type: 'checkbox', checked: chosen.has(name), onchange: () => chosen.delete(name) || chosen.add(name) });
    const rest = wanted.length > LISTED_MAX && el('p.soft', `Type to find the other ${wanted.length - LISTED_MAX}.`);
    replace(list, wanted.slice(0, LISTED_MAX).map((name) => el('label', box(name), ' ', el('code', name))), rest);
  }

  /** @param {Event} event */
  function onsubmit(event) {
    event.preventDefault();
    shown.close();
    choose([...chosen]);
  }
  const shown = dialog('Columns', el('form', { onsubmit }, find, list, el('button', 'Show')));
  draw();
  attempt(list, async () => {
    names = [...new Set([...columns, ...(await attributeNames(params)).map(([name]) => name)])];
    draw();
  });
}
