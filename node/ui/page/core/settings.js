/** The node's settings for the page: the link to logs, the longest ranges that the tenant may query, and the reader's view. */

import { fetchJson } from './api_client.js';
import { sessionToken } from './token.js';
import { read } from './url_state.js';

/** The node's defaults until `loadSettings` has succeeded. */
export const settings = {
  logs_url: '',
  search_range_max_seconds: 604_800,
  metrics_range_max_seconds: 86_400,
  /** Empty if the reader sees all spans. @type {{ grant: string, spans: string, hide: string[] }[]} */
  view: [],
};

/** @type {string | undefined} */
let loadedFor;

/** Fetches the settings once per tenant and token. A failure is ignored: the screen's own requests report its cause. */
export async function loadSettings() {
  const reader = `${read().tenant} ${sessionToken()}`;
  if (reader === loadedFor) return;
  const answer = await fetchJson('/api/status/ui').catch(() => undefined);
  if (!answer) return;
  Object.assign(settings, answer);
  loadedFor = reader;
}

/** The label of a listed trace without a root. */
export const noRoot = () => (settings.view.length > 0 ? 'no root span in your view' : 'root span not yet received');
