/** The node's settings for the page: the link to logs, and the longest ranges that the tenant may query. */

import { fetchJson } from './api_client.js';
import { read } from './url_state.js';

/** The node's defaults until `loadSettings` has succeeded. */
export const settings = { logs_url: '', search_range_max_seconds: 604_800, metrics_range_max_seconds: 86_400 };

/** @type {string | undefined} */
let loadedTenant;

/** Fetches the settings once per tenant. A failure is ignored: the screen's own requests report its cause. */
export async function loadSettings() {
  const { tenant = '' } = read();
  if (tenant === loadedTenant) return;
  const answer = await fetchJson('/api/status/ui').catch(() => undefined);
  if (!answer) return;
  Object.assign(settings, answer);
  loadedTenant = tenant;
}
