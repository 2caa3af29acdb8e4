/** The form for a request that lacks a valid token: a button for each provider, and a field for a pasted token. */

import { button, el, replace } from '../core/dom.js';
import { beginSignIn, lastSignIn, renewingIssuer, signInIssuers } from '../core/sign_in.js';
import { keepToken, requestToken } from '../core/token.js';

/**
 * @param {string} refusal The node's message
 * @param {() => unknown} again Retries the request
 */
export function signInForm(refusal, again) {
  const why = lastSignIn.problem || (refusal.startsWith('no credential') ? '' : refusal);
  const problem = el('p', { role: 'alert', hidden: !why }, why);
  const providers = el('p.providers', { hidden: true });
  const hint = el('p', "A token is needed here. It is kept until this page's tabs are closed.");
  const input = el('input', { 'aria-label': 'Token', type: 'password', autocomplete: 'off' });
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    if (!input.value.trim()) return;
    keepToken(input.value.trim());
    signedIn();
  };
  const form = el('form.problem', { onsubmit }, problem, providers, hint, input, el('button', 'Show'));
  function signedIn() {
    if (!form.isConnected) return;
    lastSignIn.problem = '';
    form.remove();
    again();
  }
  /** @param {import('../core/sign_in.js').Issuer} issuer */
  const begin = (issuer) => beginSignIn(issuer).catch(({ message }) => void (replace(problem, message).hidden = false));
  requestToken(signedIn);
  signInIssuers().then((issuers) => {
    if (issuers.length === 0) return undefined;
    const buttons = issuers.map((issuer) => button(`Sign in with ${issuer.name}`, () => begin(issuer)));
    replace(providers, buttons).hidden = false;
    replace(hint, "Or paste a token. Either lasts until this page's tabs are closed.");
    const renewing = renewingIssuer(issuers);
    return renewing && begin(renewing);
  });
  return form;
}
