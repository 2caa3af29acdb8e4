/**
 * The bearer token. It lives in `sessionStorage`, never in persistent storage. A new tab starts with empty
 * session storage, so it requests the token from the open tabs of the same page.
 */

const KEY = 'vivace.token';
const SIGNED_OUT_KEY = 'vivace.signed-out';
const SIGN_OUT = 0;

/** @type {BroadcastChannel | undefined} */
let channel;
/** @type {(() => void) | undefined} */
let onReceived;

export function sessionToken() {
  try {
    return sessionStorage.getItem(KEY);
  } catch {
    return null;
  }
}

/** Ignores text that no header can carry, with which every request would fail. @param {string} token */
export function keepToken(token) {
  if (/^[ -~]+$/.test(token)) sessionStorage.setItem(KEY, token);
  sessionStorage.removeItem(SIGNED_OUT_KEY);
  dispatchEvent(new Event('token'));
}

export const dropToken = () => sessionStorage.removeItem(KEY);

/** Drops the token in all tabs, or they would hand it back. The session at a provider stays. */
export function signOut() {
  channel?.postMessage(SIGN_OUT);
  endSession();
}

function endSession() {
  dropToken();
  sessionStorage.setItem(SIGNED_OUT_KEY, 'yes');
  location.reload();
}

/** Whether the user has signed out of this tab, and has had no token since. */
export const hasSignedOut = () => sessionStorage.getItem(SIGNED_OUT_KEY) !== null;

/** The unverified claims of a JWT; none for any other token. @param {string | null} token @returns {Record<string, any>} */
export function claimsOf(token) {
  try {
    const bytes = atob((token?.split('.')[1] ?? '').replace(/-/g, '+').replace(/_/g, '/'));
    return { ...JSON.parse(new TextDecoder().decode(Uint8Array.from(bytes, (byte) => byte.charCodeAt(0)))) };
  } catch {
    return {};
  }
}

/** Starts to answer other tabs. An empty message is a request; any other text is a token. */
export function shareToken() {
  channel = new BroadcastChannel(KEY + location.pathname);
  channel.addEventListener('message', ({ data }) => {
    const token = sessionToken();
    if (data === SIGN_OUT) endSession();
    else if (token && !data) channel?.postMessage(token);
    else if (data && !token && onReceived) {
      keepToken(data);
      onReceived();
    }
  });
}

/** @param {() => void} received Called if this tab has no token and another one sends its own. */
export function requestToken(received) {
  onReceived = received;
  channel?.postMessage('');
}
