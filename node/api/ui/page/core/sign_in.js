/**
 * Sign-in: the browser's half of OpenID Connect's authorization code flow with PKCE, and a token in the URL's fragment.
 *
 * The node knows the provider and exchanges the code. `state`, `nonce` and the verifier stay in this tab's `sessionStorage` and
 * are used once, so a code that another browser asked for is never redeemed. Codes and tokens leave the URL before any screen opens.
 */

import { fetchJson } from './api_client.js';
import { claimsOf, dropToken, hasSignedOut, keepToken, sessionToken } from './token.js';

/** @typedef {{ name: string, issuer: string }} Issuer Its name in the node's settings, and its claim `iss`. */

const KEY = 'vivace.sign-in';
/** A token that expires sooner after a sign-in is not renewed unasked, which could loop. */
const RENEWAL_PAUSE_MS = 30_000;

/** The last sign-in of this document: when it began or ended, and why it failed. */
export const lastSignIn = { at: 0, problem: '' };

/** @returns {Promise<Issuer[]>} */
export const signInIssuers = async () => (await fetchJson('/api/sign-in').catch(() => undefined))?.issuers ?? [];

/** @param {Uint8Array} bytes */
const base64Url = (bytes) =>
  btoa(String.fromCharCode(...bytes))
    .replace(/=/g, '')
    .replace(/\+/g, '-')
    .replace(/\//g, '_');
const random = () => base64Url(crypto.getRandomValues(new Uint8Array(32)));
const redirectUri = () => location.origin + location.pathname;

/** PKCE's S256 challenge (RFC 7636). @param {string} verifier */
export const challengeOf = async (verifier) =>
  base64Url(new Uint8Array(await crypto.subtle.digest('SHA-256', new TextEncoder().encode(verifier))));

/** Leaves for the provider, which sends the browser back to the current view. @param {Issuer} issuer */
export async function beginSignIn({ name, issuer }) {
  if (!isSecureContext) throw new Error('Signing in needs this page to be served with https.');
  lastSignIn.at = Date.now();
  const url = new URL((await fetchJson('/api/sign-in', { issuer: name })).url);
  const [state, nonce, verifier] = [random(), random(), random()];
  const added = { redirect_uri: redirectUri(), state, nonce, code_challenge: await challengeOf(verifier), code_challenge_method: 'S256' };
  for (const [key, value] of Object.entries(added)) url.searchParams.set(key, value);
  // The provider's own session would answer with the same account. Google knows no `login`, and Keycloak no `select_account`.
  if (hasSignedOut()) url.searchParams.set('prompt', new URL(issuer).hostname === 'accounts.google.com' ? 'select_account' : 'login');
  sessionStorage.setItem(KEY, JSON.stringify({ name, issuer, state, nonce, verifier, view: location.search }));
  // With the expired token, "back" would lead to the provider again.
  dropToken();
  location.assign(url);
}

/** The issuer that can replace the tab's expired token; its own session usually spares the user a login. @param {Issuer[]} issuers */
export function renewingIssuer(issuers) {
  const { iss, exp } = claimsOf(sessionToken());
  const isDue = exp * 1000 < Date.now() && Date.now() - lastSignIn.at > RENEWAL_PAUSE_MS;
  return isDue ? issuers.find(({ issuer }) => issuer === iss) : undefined;
}

/** Takes `#token=…` out of the URL and the tab's history. Returns whether there was one. */
export function takeTokenFromUrl() {
  const token = /^#token=(.*)/.exec(location.hash)?.[1];
  if (token === undefined) return false;
  history.replaceState(null, '', location.pathname + location.search);
  // In a fragment a plus is no space.
  const decoded = new URLSearchParams(`t=${token.replace(/\+/g, '%2B')}`).get('t');
  if (decoded) keepToken(decoded);
  return true;
}

/** If the URL is the provider's answer: restores the view, and keeps the token or notes the problem. */
export async function finishSignIn() {
  const answer = new URLSearchParams(location.search);
  if (!answer.has('state') || !(answer.has('code') || answer.has('error'))) return;
  const begun = JSON.parse(sessionStorage.getItem(KEY) ?? '{}');
  sessionStorage.removeItem(KEY);
  history.replaceState(null, '', location.pathname + (begun.view ?? ''));
  lastSignIn.at = Date.now();
  try {
    if (answer.get('state') !== begun.state) throw new Error('it was not begun in this tab');
    // RFC 9207: a code must not go to another provider than the one that issued it.
    if ((answer.get('iss') ?? begun.issuer) !== begun.issuer) throw new Error('another provider has answered');
    if (answer.has('error')) throw new Error(answer.get('error_description') || `${answer.get('error')}`);
    const code = { issuer: begun.name, code: answer.get('code'), code_verifier: begun.verifier, redirect_uri: redirectUri() };
    const { id_token: token } = await fetchJson('/api/sign-in/token', {}, code);
    const { iss, nonce } = claimsOf(token);
    if (iss !== begun.issuer || nonce !== begun.nonce) throw new Error('the token belongs to another sign-in');
    keepToken(token);
  } catch (error) {
    lastSignIn.problem = `The sign-in has failed: ${/** @type {Error} */ (error).message}`;
  }
}
