/**
 * What stands where an answer would be: the node's own words and a way on. Other parts of the screen stay.
 */

import { go, read } from '../core/url_state.js';
import { ApiError, keepToken } from '../core/api_client.js';
import { button, el, replace } from '../core/dom.js';

const AGAIN_MS = 5000;

/**
 * Runs what asks the node. Where that fails `place` says why, with a way to run it again; that a screen was left is no failure.
 * @param {Element} place
 * @param {() => Promise<unknown>} load
 * @param {typeof errorView} [explain]
 */
export async function attempt(place, load, explain = errorView) {
  try {
    await load();
  } catch (error) {
    if (!isEnded(error))
      replace(
        place,
        explain(error, () => attempt(place, load, explain)),
      );
  }
}

/** Whether a request was ended by us, which nobody needs to hear of. @param {unknown} error */
export const isEnded = (error) => error instanceof DOMException && error.name === 'AbortError';

/**
 * Says what went wrong. A node that does not answer is asked again every five seconds for as long as this is shown.
 * @param {unknown} error
 * @param {() => unknown} again asks once more
 * @returns {HTMLElement}
 */
export function errorView(error, again) {
  const { status, wants, message } = /** @type {ApiError} */ (error);
  // A mistake of the page: the console has where, and the reader has at least what.
  if (!(error instanceof ApiError)) console.error(error);
  if (wants === 'tenant') {
    return field('This node keeps tenants apart. Whose traces do you want to see?', 'Tenant', 'acme or acme|beta', (tenant) =>
      go({ ...read(), tenant }, { push: false }),
    );
  }
  if (wants === 'token') {
    const why = message.startsWith('no credential') ? '' : `${message}. `;
    return field(`${why}A token is needed here. It is kept until this tab is closed.`, 'Token', '', (token) => {
      keepToken(token);
      again();
    });
  }
  const shown = el(
    'div.problem',
    { role: 'alert' },
    el('p', message),
    // The same wrong request would have the same answer.
    wants ? button('Log in again', () => location.reload()) : status !== 400 && button('Ask again', again),
    status === 0 && el('p.soft', 'It is asked again every 5 seconds.'),
  );
  if (status === 0) setTimeout(() => shown.isConnected && again(), AGAIN_MS);
  return shown;
}

/** A strip that says what answers lack; nothing if they are whole. @param {...string} lacks */
export function partialNotice(...lacks) {
  const told = [...new Set(lacks)].filter(Boolean);
  return told.length > 0 && el('p.partial', { role: 'status' }, `Some is missing here: ${told.join('; ')}`);
}

/**
 * @param {string} text
 * @param {string} label
 * @param {string} placeholder
 * @param {(value: string) => void} done
 */
function field(text, label, placeholder, done) {
  const input = el('input', { 'aria-label': label, placeholder, type: label === 'Token' ? 'password' : 'text', autocomplete: 'off' });
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    if (input.value.trim()) done(input.value.trim());
  };
  return el('form.problem', { onsubmit }, el('p', text), input, el('button', 'Show'));
}
