/** The time before which the store holds only the traces that its `keep` rules chose. */

import { fetchJson } from './api_client.js';
import { clock } from './format.js';
import { edges } from './url_state.js';

/** Unix milliseconds; 0 if nothing is thinned. */
export let thinnedBeforeMs = 0;

/** A failure is ignored: the screen's own requests report its cause. */
export async function loadThinning() {
  const status = await fetchJson('/api/status/ui').catch(() => undefined);
  thinnedBeforeMs = status?.thinned_before_ms ?? 0;
}

/** Empty unless the window reaches into thinned time. @param {import('./url_state.js').Window} window */
export const thinningNote = (window) =>
  edges(window)[0] < thinnedBeforeMs ? `Before ${clock(thinnedBeforeMs)} only kept traces are here. ` : '';
