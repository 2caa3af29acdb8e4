/** The ingest status screen: this tenant's accepted spans at this node, and its refusals with their remedies. */

import { fetchJson } from '../core/api_client.js';
import { sparkline } from '../components/line_chart.js';
import { el, replace, table } from '../core/dom.js';
import { clock, count, counted, duration, short } from '../core/format.js';
import { commands } from '../components/empty_state.js';
import { keepFresh } from '../components/refresh.js';

const REFRESH_MS = 2000;
/** Number of rates kept: two minutes. */
const POINTS_MAX = 60;
/** After this long without a span, ingest counts as stopped. */
const SILENCE_MS = 60_000;

/** Remedies for the refusal reasons that are not self-explanatory. @type {Record<string, string>} */
const ADVICE = {
  trace_too_large: 'Raise limits.defaults.trace_bytes_max, or end such traces earlier',
  invalid_trace_id: 'Fix the sender: each span needs the id of its trace',
  invalid_span_id: 'Fix the sender: each span needs an id',
  too_old: 'Send spans sooner, or set the sender’s clock',
  span_too_large: 'Record less in one span: this bound is fixed',
  too_large: 'Send smaller batches, or raise listen.request_bytes_max',
  throttled: 'The client sends it again. If it lasts: more nodes, or a higher ingest_rate',
  unauthenticated: 'Send the tenant in the header X-Scope-OrgID',
  forbidden: 'Name the tenant in limits.tenants',
  misdirected: 'Change the port in the sender’s settings',
  unknown_encoding: 'Send protobuf or JSON, plain or with gzip, zstd or deflate',
};
ADVICE.unavailable = ADVICE.timed_out = 'The client sends it again. If it lasts: see the notices';

/** @type {Record<string, string>} */
const TRANSPORTS = { otlp_grpc: 'OTLP over gRPC', otlp_http: 'OTLP over HTTP' };

/** @type {import('../start.js').Module['open']} */
export function open(root, _state, context) {
  const problems = el('div.problems');
  const content = el('div.overview');
  replace(root, problems, content);
  context.title('Status');
  /** @type {(number | undefined)[]} */
  const rates = Array(POINTS_MAX).fill(undefined);
  /** @type {{ spans: number, now: number } | undefined} */
  let before;
  let told = '';
  /** Drawn once, so that a button keeps its confirmation. @type {HTMLElement | undefined} */
  let howToSend;

  /** @param {{ receivers: any[], refused: any[], notices?: string[], [name: string]: any }} status */
  function draw({ received, receivers, refused, notices, node, version, ready, now_unix_ms: now }) {
    const { spans, last_unix_ms: last } = received;
    if (before && now > before.now && spans >= before.spans) rates.push(((spans - before.spans) * 1000) / (now - before.now));
    before = { spans, now };
    const recent = rates.slice(-5).flatMap((rate) => rate ?? []);
    const rate = recent.reduce((total, one) => total + one, 0) / recent.length;
    const ago = duration(Math.max(0, now - last) * 1e6);
    const isArriving = now - last < SILENCE_MS;
    const news = isArriving
      ? 'Spans are arriving'
      : last
        ? `No spans have arrived since ${clock(last)}`
        : 'No spans have arrived since this node started.';
    if (news !== told) context.announce(news);
    told = news;
    const receiverRows = receivers.map(({ transport, address, spans }) => [
      TRANSPORTS[transport] ?? transport,
      el('code', address),
      count(spans),
    ]);
    const refusedRows = refused.map(({ reason, unit, count, last_unix_ms: last, message }) => [
      el('code', reason),
      counted(count, unit.replace(/s$/, '')),
      clock(last),
      message,
      ADVICE[reason] ?? 'The message says what is wrong',
    ]);
    replace(
      content,
      el(
        'section',
        el(
          `h1.${isArriving ? '' : 'warning'}`,
          news,
          isArriving ? `${recent.length > 0 ? `: ${short(rate)} /s` : ''}, the last ones ${ago} ago` : last > 0 && `, for ${ago}`,
        ),
        recent.length > 1 && sparkline(rates.slice(-POINTS_MAX)),
        el('p.soft', `${node}, version ${version}${ready ? '' : ', not ready'}`),
      ),
      !isArriving && (howToSend ??= el('section', commands(receivers))),
      el(
        'section',
        el('h2', 'Received since the start of this node'),
        table('', { Receiver: '', Address: '', Spans: 'number' }, receiverRows),
      ),
      el(
        'section',
        el('h2', 'Refused'),
        refused.length > 0
          ? table('', { Reason: '', Count: 'number', Last: '', Message: 'message', 'What to do': 'message' }, refusedRows)
          : el('p.soft', 'Nothing.'),
      ),
      el(
        'section',
        el('h2', 'Notices'),
        notices?.map((text) => el('p.warning', text)),
        !notices?.length && el('p.soft', notices ? 'None: all is well.' : 'Operators find the node’s notices at /status.'),
      ),
    );
  }

  keepFresh(problems, async () => {
    draw(await fetchJson('/api/status/ingest'));
    return REFRESH_MS;
  });
}
