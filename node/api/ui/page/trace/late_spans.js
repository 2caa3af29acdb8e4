/** Watches an open trace for spans that arrive later. They are offered and not inserted, so that no row moves under the reader. */

/** @import { Trace } from './spans.js' */
import { fetchTrace, pause, rethrowAbort } from '../core/api_client.js';
import { button, el, replace } from '../core/dom.js';
import { counted, msOf } from '../core/format.js';
import { toTrace } from './spans.js';

const FIRST_WAIT_MS = 2000;
const WAIT_MAX_MS = 15_000;
/** A trace that has ended this long ago is complete. */
const SETTLED_MS = 15 * 60_000;

/** @param {Trace} trace */
const runningIn = ({ spans }) => spans.filter(({ soFar }) => soFar !== undefined).length;

/** Ends when `place` leaves the page. @param {string} id @param {Trace} shown @param {HTMLElement} place @param {() => unknown} reload */
export async function offerLateSpans(id, shown, place, reload) {
  const mayGrow = () => runningIn(shown) > 0 || Date.now() < msOf(shown.base) + shown.end / 1e6 + SETTLED_MS;
  for (let waitMs = FIRST_WAIT_MS; mayGrow() && place.isConnected; waitMs = Math.min(WAIT_MAX_MS, waitMs * 1.2)) {
    // A large trace is fetched less often.
    await pause(waitMs + shown.spans.length);
    const answer = document.hidden ? undefined : await fetchTrace(id).catch(rethrowAbort);
    const trace = toTrace(answer?.trace ?? {});
    const added = trace.spans.length - shown.spans.length;
    if (added > 0 || (added === 0 && runningIn(trace) < runningIn(shown)))
      replace(place, el('span.running', added > 0 ? `${counted(added, 'new span')} ` : 'A span has ended '), button('Refresh', reload));
  }
}
