/** Copying to the clipboard. `navigator.clipboard` exists only on HTTPS and localhost; elsewhere the text is selected and copied. */

import { button, el } from '../core/dom.js';

/** @param {string} text @returns {Promise<boolean>} whether it worked */
async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    const before = document.activeElement;
    const field = el('textarea.unseen', text);
    document.body.append(field);
    field.select();
    const isCopied = document.execCommand('copy');
    field.remove();
    if (before instanceof HTMLElement) before.focus();
    return isCopied;
  }
}

const SAID_MS = 1500;

/**
 * A button that copies a text and briefly confirms it.
 * @param {string | (() => string)} text
 * @param {string} [label]
 * @param {string} [what] The accessible name
 */
export function copyButton(text, label = 'Copy', what = label) {
  const copies = button(
    label,
    async () => {
      copies.textContent = (await copy(typeof text === 'string' ? text : text())) ? 'Copied' : 'Not copied';
      setTimeout(() => (copies.textContent = label), SAID_MS);
    },
    { 'aria-label': what },
  );
  return copies;
}
