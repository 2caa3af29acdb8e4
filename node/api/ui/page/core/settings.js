/** The node's settings for the page: links to other tools, the longest ranges that the tenant may query, prices, and the reader's view. */

import { fetchJson } from './api_client.js';
import { sessionToken } from './token.js';
import { read } from './url_state.js';

/** The node's defaults until `loadSettings` has succeeded. */
export const settings = {
  logs_url: '',
  /** @type {import('./links.js').LinkSettings} */
  links: {
    grafana_url: '',
    logs_datasource: '',
    metrics_datasource: '',
    tenant_label: '',
    cluster: '',
    tenants: [],
    has_span_names: true,
    has_native_histograms: false,
    custom: [],
  },
  /** The clusters that the reader may query, the node's own first. @type {string[]} */
  clusters: [],
  retention: '14d',
  /** `null` if traces are not thinned. @type {string | null} */
  thin_after: null,
  search_range_max_seconds: 604_800,
  metrics_range_max_seconds: 86_400,
  /** Empty if the reader sees all spans. @type {{ grant: string, spans: string, hide: string[] }[]} */
  view: [],
  /** @type {import('../agents/model_calls.js').Price[]} */
  prices: [],
};

/** @type {string | undefined} */
let loadedFor;
const currentReader = () => `${read().tenant} ${sessionToken()}`;

/** Callers take turns, so that those who ask at once cause one request. */
let latest = Promise.resolve();

/** Fetches the settings once per tenant and token. A failure is ignored: the screen's own requests report its cause. */
export const loadSettings = () => (latest = latest.then(load));

async function load() {
  const reader = currentReader();
  if (reader === loadedFor) return;
  const answer = await fetchJson('/api/status/ui').catch(() => undefined);
  if (!answer) return;
  Object.assign(settings, { clusters: [] }, answer);
  loadedFor = reader;
}

/** The tenant and token whose settings are loaded; `undefined` while the node refuses the current ones. */
export const acceptedReader = () => (loadedFor === currentReader() ? loadedFor : undefined);
