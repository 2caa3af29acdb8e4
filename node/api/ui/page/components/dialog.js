/** A modal dialog that removes itself when it is closed. */

import { closeButton, el } from '../core/dom.js';

/** @param {string} title @param {...import('../core/dom.js').Child} children */
export function dialog(title, ...children) {
  const close = closeButton(() => shown.close());
  /** @type {HTMLDialogElement} */
  const shown = el('dialog', { 'aria-label': title, onclose: () => shown.remove() }, el('h2', title, close), children);
  document.body.append(shown);
  shown.showModal();
  return shown;
}
