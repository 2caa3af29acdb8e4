/**
 * Shows a failed request in place of its result, with the node's message and a retry. Other parts of the screen stay.
 */

import { go, read } from '../core/url_state.js';
import { ApiError, isAborted } from '../core/api_client.js';
import { button, el, replace } from '../core/dom.js';
import { signInForm } from './sign_in_form.js';

const AGAIN_MS = 5000;
/** The whole text of a lack that has no other reason than provisional numbers. */
const PROVISIONAL = /^(last week: )?the numbers from \S+ on are provisional[^;]*$/;

/**
 * Runs `load` and shows its failure in `place` until a retry succeeds. Requests aborted by navigation are ignored.
 * @param {Element} place
 * @param {() => Promise<unknown>} load
 * @param {typeof errorView} [explain]
 */
export async function attempt(place, load, explain = errorView) {
  try {
    await load();
  } catch (error) {
    if (isAborted(error)) return;
    const shown = explain(error, async () => {
      await attempt(place, load, explain);
      shown.remove();
    });
    replace(place, shown);
  }
}

/**
 * The message or sign-in form for an error. While it is shown, a request to an unreachable node is retried every five seconds.
 * @param {unknown} error
 * @param {() => unknown} again Retries the request
 * @returns {HTMLElement}
 */
export function errorView(error, again) {
  const { status, wants, message } = /** @type {ApiError} */ (error);
  // A bug of the page: the console gets the stack trace.
  if (!(error instanceof ApiError)) console.error(error);
  if (wants === 'tenant') return tenantForm();
  if (wants === 'token') return signInForm(message, again);
  // A restarting node is unreachable, then unavailable; a proxy in front of it answers 502.
  const isTransient = [0, 502, 503].includes(status);
  const shown = el(
    'div.problem',
    { role: 'alert' },
    el('p', message),
    // Retrying an invalid request would fail the same way.
    wants ? button('Log in again', () => location.reload()) : status !== 400 && button('Ask again', again),
    isTransient && el('p.soft', 'It is asked again every 5 seconds.'),
  );
  if (isTransient) setTimeout(() => shown.isConnected && again(), AGAIN_MS);
  return shown;
}

/** A notice with the reasons why answers are partial, if any are. @param {...string} lacks */
export function partialNotice(...lacks) {
  const told = [...new Set(lacks)].filter(Boolean).map(String);
  // The last minutes of a busy tenant are always provisional, so that alone is no warning. The earliest time sorts first.
  const gaps = told.filter((lack) => !PROVISIONAL.test(lack));
  if (gaps.length === 0) return told.length > 0 && el('p.soft', { role: 'status' }, `Note: ${told.toSorted()[0]}.`);
  return el('p.partial', { role: 'status' }, `This result is partial: ${told.join('; ')}`);
}

/** The node's advice on a query, if it has any. @param {string | null} [advice] */
export const adviceNote = (advice) => !!advice && el('p.soft', { role: 'status' }, `Hint: ${advice}.`);

function tenantForm() {
  const input = el('input', { 'aria-label': 'Tenant', placeholder: 'acme or acme|beta', autocomplete: 'off' });
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    if (input.value.trim()) go({ ...read(), tenant: input.value.trim() }, { push: false });
  };
  const question = el('p', 'This node keeps tenants apart. Whose traces do you want to see?');
  return el('form.problem', { onsubmit }, question, input, el('button', 'Show'));
}
