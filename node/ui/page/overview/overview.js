/**
 * What the system does now: requests, errors and percentiles over time, the same by service, the newest and the slowest traces.
 * Of one service, the same by operation. Where there are no spans, how to send some.
 */

import { between, edges, go, href, windowOf } from '../core/url_state.js';
import { fetchJson, hasRoot, pause } from '../core/api_client.js';
import { serviceLabel } from '../components/colour.js';
import { lineChart, sparkline } from '../components/line_chart.js';
import { button, el, replace, table } from '../core/dom.js';
import { clock, duration, inSeconds, msOf, percent, short } from '../core/format.js';
import { keyOf, queryMetrics, stepOf, sum, totalOf, trimmed, valuesBy } from '../core/metrics.js';
import { commands, nearest, nothingIn } from '../components/empty_state.js';
import { attempt, partialNotice } from '../components/error_view.js';
import { literal, serviceIs, durationLiteral, withFilter } from '../core/traceql.js';

/** @import { Child } from '../core/dom.js' */
/** @import { Series } from '../core/metrics.js' */

const REFRESH_MS = 10_000;
/** While there is nothing to see. */
const WAIT_MS = 2000;
const ROWS = 10;

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const { service } = state;
  const window = windowOf(state);
  const step = stepOf(window.seconds);
  const spans = service === undefined ? '{ }' : `{ ${serviceIs(service)} }`;
  const requests = withFilter(spans, '(kind = server || kind = consumer)');
  const by = service === undefined ? 'resource.service.name' : 'name';
  let isAll = false;
  /** Drawn again by *all*. @type {Child[][]} */
  let rows = [];
  /** What the answers of this round lack. @type {string[]} */
  let lacks = [];

  /** @param {string} q @param {number} [step] */
  async function measured(q, step) {
    const answer = await queryMetrics(q, window.params, step);
    lacks.push(answer.lack);
    return answer;
  }

  /** @param {number} value */
  const perSecond = (value) => `${short(value)} /s`;
  const cards = el('div.cards');
  /** @param {string} label @param {(value: number) => string} format @param {(value?: number) => string} condition of what a click finds */
  function card(label, format, condition) {
    const head = el('h2', label);
    const { element, show } = lineChart(`${label} over time`, format, (from, to, value) =>
      go({ q: withFilter(requests, condition(value)), ...between(from, to) }),
    );
    cards.append(el('section.card', head, element));
    return { head, show };
  }
  const rate = card('Requests', perSecond, () => '');
  const errors = card('Errors', perSecond, () => 'status = error');
  const percentiles = card('Percentiles', inSeconds, (value) => (value === undefined ? '' : `duration >= ${durationLiteral(value)}`));

  const problems = el('div.problems');
  const nothing = el('div.nothing');
  const services = el('section');
  const [newest, slowest] = [el('ol.traces'), el('ol.traces')];
  const content = el(
    'div.overview',
    service !== undefined && el('h1', serviceLabel(service)),
    cards,
    services,
    el('div.two', el('section', el('h2', 'Newest traces'), newest), el('section', el('h2', 'Slowest requests'), slowest)),
  );
  replace(root, problems, nothing, content);
  context.title(service ?? '');

  async function drawRates() {
    const [whole, slow] = await Promise.all([
      measured(`${requests} | rate() by (${by}, status)`, step),
      measured(`${requests} | quantile_over_time(duration, .95) by (${by})`),
    ]);
    // Numbers are of the whole window, whatever the curves leave out at its edges.
    for (const one of whole.series) one.value = (totalOf(one) * step) / window.seconds;
    const { series, ends } = trimmed(whole, ...edges(window));
    /** @param {Series[]} some */
    const total = (some) => some.reduce((sum, { value = 0 }) => sum + value, 0);
    /** @param {Series[]} some */
    const failed = (some) => some.filter(({ labels }) => labels.status === 'error');
    /** @param {Series[]} some */
    const share = (some) =>
      el(`strong.${total(failed(some)) > 0 ? 'error' : ''}`, total(some) > 0 ? percent(total(failed(some)) / total(some)) : '–');
    replace(rate.head, 'Requests ', el('strong', perSecond(total(series))));
    replace(errors.head, 'Errors ', share(series));
    rate.show([{ name: '', points: sum(series, ends.length), class: 'accent' }], ends);
    errors.show([{ name: '', points: sum(failed(series), ends.length), class: 'failed' }], ends);
    const p95 = valuesBy(slow.series, keyOf(by));
    rows = [...Map.groupBy(series, keyOf(by))]
      .sort(([, a], [, b]) => total(b) - total(a))
      .map(([name, some]) => [
        service === undefined
          ? el('a', { href: href({ service: name }) }, serviceLabel(name))
          : el('a', { href: href({ q: withFilter(requests, `name = ${literal(name)}`) }) }, name || '(no name)'),
        perSecond(total(some)),
        sparkline(sum(some, ends.length)),
        share(some),
        inSeconds(p95.get(name) ?? NaN) || '–',
      ]);
    drawServices();
  }

  function drawServices() {
    const heads = {
      [service === undefined ? 'Service' : 'Operation']: '',
      Rate: 'number',
      'Over time': 'wide',
      Errors: 'number',
      p95: 'number',
    };
    const toggle = () => {
      isAll = !isAll;
      drawServices();
    };
    const more =
      rows.length > ROWS &&
      el(
        'p.soft',
        `${isAll ? rows.length : ROWS} of ${rows.length}, `,
        button(isAll ? `the first ${ROWS}` : 'all', toggle, { class: 'link' }),
      );
    if (rows.length > 0) refresh(services, table('services', heads, isAll ? rows : rows.slice(0, ROWS)), more);
    else replace(services, el('p.soft', 'No requests in this window: no span of the kind server or consumer.'));
  }

  /** The highest percentiles of the window, in seconds: where there are more traces than the node compares, the slowest are above them. */
  let tail = [0];
  let level = 0;

  async function drawPercentiles() {
    const q = `${requests} | quantile_over_time(duration, .5, .95, .99`;
    const [whole, now] = await Promise.all([measured(`${q})`, step), measured(`${q}, .9999)`)]);
    const { series, ends } = trimmed(whole, ...edges(window), false);
    const [lines, values] = [series, now.series].map((some) => some.toSorted((a, b) => Number(a.labels.p) - Number(b.labels.p)));
    const names = ['p50', 'p95', 'p99'];
    tail = [0, ...values.slice(2).map(({ value = 0 }) => value)];
    replace(
      percentiles.head,
      values
        .slice(0, 3)
        .map(({ value = NaN }, at) => [el(`span.${names[at]}`, names[at]), ' ', el('strong', inSeconds(value) || '–'), '  ']),
    );
    percentiles.show(
      lines.map(({ points }, at) => ({ name: names[at], points, class: names[at] })),
      ends,
    );
    await drawSlowest();
  }

  async function drawSlowest() {
    const among = service === undefined ? '{ nestedSetParent < 0 }' : requests;
    const query = () =>
      queryMetrics(
        `${withFilter(among, `duration >= ${durationLiteral(tail[level])}`)} | max_over_time(duration) by (trace:id, resource.service.name, name) | topk(${ROWS})`,
        window.params,
      );
    let answer = await query();
    for (; answer.lack && level + 1 < tail.length; answer = await query()) level += 1;
    lacks.push(answer.lack);
    const slow = answer.series.toSorted((a, b) => (b.value ?? 0) - (a.value ?? 0));
    refresh(
      slowest,
      slow.map(({ labels, value = 0 }) => line(labels['trace:id'], '', labels['resource.service.name'], labels.name, inSeconds(value))),
    );
  }

  const follow = () =>
    attempt(problems, async () => {
      for (;;) {
        lacks = [];
        /** @type {{ traces: any[], lack: string }} */
        const { traces = [], lack } = await fetchJson('/api/search', { q: spans, limit: ROWS, spss: 1, ...window.params });
        lacks.push(lack);
        const isEmpty = traces.length === 0;
        if (!isEmpty && content.hidden) context.announce('Spans have arrived.');
        content.hidden = isEmpty;
        if (isEmpty) await drawNothing();
        else {
          replace(nothing);
          refresh(
            newest,
            traces.map((trace) =>
              line(
                trace.traceID,
                clock(msOf(trace.startTimeUnixNano)),
                trace.rootServiceName,
                trace.rootTraceName,
                duration((trace.durationMs ?? 0) * 1e6),
              ),
            ),
          );
          await Promise.all([drawRates(), drawPercentiles()]);
        }
        replace(problems, partialNotice(...lacks));
        if (!window.isLive) return;
        await pause(isEmpty ? WAIT_MS : REFRESH_MS);
        while (document.hidden) await pause(WAIT_MS);
      }
    });

  /** Says why there is nothing: not now, or not ever. */
  async function drawNothing() {
    const link = await nearest(spans);
    if (link) replace(nothing, nothingIn(window), el('p', 'The newest span is from ', link));
    // The commands stay while somebody copies them.
    else if (!nothing.querySelector('code')) {
      const { receivers } = await fetchJson('/api/status/ingest');
      replace(nothing, el('h1', 'No spans yet. Send some:'), commands(receivers), el('p.soft', 'They appear here by themselves.'));
    }
  }

  follow();
}

/**
 * @param {string} trace
 * @param {string} time
 * @param {string} service
 * @param {string} name
 * @param {string} took
 */
const line = (trace, time, service, name, took) =>
  el(
    'li',
    el(
      'a',
      { href: href({ trace }) },
      time && el('time', time),
      el('span.cut', hasRoot(service) ? serviceLabel(service, name) : 'root span not yet received'),
      took,
    ),
  );

/**
 * Draws a part again without taking the focus from who moves by keys.
 * @param {HTMLElement} part with one button at most
 * @param {...Child} children
 */
function refresh(part, ...children) {
  const active = part.contains(document.activeElement) && document.activeElement;
  replace(part, children);
  /** @type {NodeListOf<HTMLElement>} */
  const all = part.querySelectorAll('a, button');
  if (active) [...all].find((each) => each.getAttribute('href') === active.getAttribute('href'))?.focus();
}
