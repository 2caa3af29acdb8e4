/** Empty states: the nearest match, or commands that send spans to this node, ready to copy. */

import { between, href, read } from '../core/url_state.js';
import { fetchJson } from '../core/api_client.js';
import { copyButton } from './clipboard.js';
import { el } from '../core/dom.js';
import { clock, inSeconds, msOf } from '../core/format.js';
import { shellWord } from '../core/shell.js';

const HALF_HOUR = 1_800_000;

/** @param {import('../core/url_state.js').Window} window */
export const nothingIn = ({ isLive, seconds }) =>
  el(
    'h1',
    isLive
      ? `Nothing in the last ${{ 60: 'minute', 3600: 'hour', 86400: 'day' }[seconds] ?? inSeconds(seconds)}.`
      : 'Nothing in this window.',
  );

/** A link to the newest match of the last 7 days, if there is one. @param {string} q */
export async function nearest(q) {
  const { traces = [] } = await fetchJson('/api/search', { q, limit: 1, spss: 1, since: '7d' });
  const ms = msOf(traces[0]?.startTimeUnixNano);
  return ms > 0 && el('a', { href: href({ ...read(), ...between(ms - HALF_HOUR, ms + HALF_HOUR) }) }, clock(ms));
}

/** @typedef {{ transport: string, address: string }} Receiver As `/api/status/ingest` lists it */

/** The commands by their titles. Pure. @param {Receiver[]} receivers @param {string} host @param {string} [tenant] */
export function commandTexts(receivers, host, tenant) {
  /** @param {string} transport */
  const address = (transport) => {
    const receiver = receivers.find((each) => each.transport === transport);
    return `${host}:${receiver?.address.split(':').at(-1)}`;
  };
  const load = ['vivace', 'load', '--endpoint', address('otlp_grpc'), '--rate', '100', '--duration', '10m'];
  const variables = [
    `OTEL_EXPORTER_OTLP_ENDPOINT=http://${address('otlp_http')}`,
    'OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf',
    'OTEL_METRICS_EXPORTER=none',
    'OTEL_LOGS_EXPORTER=none',
  ];
  if (tenant) {
    load.push('--tenant', tenant);
    // SDKs split this list at commas, and percent-decode its values.
    variables.push(`OTEL_EXPORTER_OTLP_HEADERS=X-Scope-OrgID=${encodeURIComponent(tenant)}`);
  }
  return {
    'An example system, for ten minutes': load.map(shellWord).join(' '),
    'Your own programs, with any OpenTelemetry SDK': `export ${variables.map(shellWord).join(' ')}`,
  };
}

/** @param {Receiver[]} receivers */
export function commands(receivers) {
  return Object.entries(commandTexts(receivers, location.hostname, read().tenant?.split('|')[0])).map(([what, text]) => [
    el('p.soft', what),
    el('div.command', el('code', text), copyButton(text, 'Copy', `Copy the command: ${what}`)),
  ]);
}
