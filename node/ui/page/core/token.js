/**
 * The bearer token. It lives in `sessionStorage`, never in a URL or in persistent storage. A new tab starts with empty
 * session storage, so it requests the token from the open tabs of the same page.
 */

const KEY = 'vivace.token';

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

/** @param {string} token */
export const keepToken = (token) => sessionStorage.setItem(KEY, token);

/** Starts to answer other tabs. An empty message is a request; any other is a token. */
export function shareToken() {
  channel = new BroadcastChannel(KEY + location.pathname);
  channel.addEventListener('message', ({ data }) => {
    const token = sessionToken();
    if (token && !data) channel?.postMessage(token);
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
