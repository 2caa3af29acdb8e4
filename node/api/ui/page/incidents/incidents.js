/**
 * Open and past incidents, each with its chart from before its onset.
 *
 * They are found in the traces and stored nowhere, so they obey views, environments and erasure, and need no Prometheus. The node is
 * asked what changed in each hour, the newest first. A cause that outlasts its hour is followed against the time before its onset.
 */

/** @import { Cause, Changes } from '../components/changes.js' */
import { causeView } from '../components/changes.js';
import { attempt, partialNotice } from '../components/error_view.js';
import { lineChart } from '../components/line_chart.js';
import { panel, withProgress } from '../components/panel.js';
import { fetchJson, pause } from '../core/api_client.js';
import { el, replace } from '../core/dom.js';
import { inSeconds, perSecond } from '../core/format.js';
import { stepOf, sum } from '../core/metrics.js';
import { measure } from '../core/requests.js';
import { allowed, rangeNote } from '../core/time_range.js';
import { splitSymptom } from '../core/traceql.js';
import { between, edges, go, href, LEAD_SECONDS, windowOf } from '../core/url_state.js';

/** All times here are in seconds. */
const HOUR = 3600;
/** A cause lasts at a moment if it shows in this time before it. Its end is found as exactly. */
const PROBE = 300;
/** The baseline ends this long before the onset. */
const MARGIN = 15;
const REFRESH_MS = 60_000;

/**
 * The causes with one more, the open ones first and then the latest. Those of one service and kind that overlap are one. Pure.
 * @param {Cause[]} known
 * @param {Cause} cause
 */
export function withCause(known, cause) {
  /** @param {Cause} other */
  const isSame = ({ service, kind, since, until }) =>
    service === cause.service && kind === cause.kind && since <= (cause.until ?? Infinity) && cause.since <= (until ?? Infinity);
  const same = [...known.filter(isSame), cause].sort((a, b) => a.since - b.since);
  const until = same.every((one) => one.until) ? Math.max(...same.map((one) => one.until ?? 0)) : null;
  const all = [...known.filter((one) => !isSame(one)), same[0].until === until ? same[0] : { ...same[0], until }];
  return all.sort((a, b) => Number(!b.until) - Number(!a.until) || b.since - a.since);
}

/**
 * The end of a cause that lasted at `from`; `null` if it still lasts at `to`.
 * @param {(moment: number) => Promise<boolean>} lastsAt
 * @param {number} from
 * @param {number} to
 */
export async function endOf(lastsAt, from, to) {
  let [lasted, over] = [from, Infinity];
  while (lasted < to && over - lasted > PROBE) {
    const moment = Math.min(lasted + HOUR, to, Math.round((lasted + over) / 2));
    if (await lastsAt(moment)) lasted = moment;
    else over = moment;
  }
  return over === Infinity ? null : lasted;
}

/** @param {Cause} cause @param {number} to The end of the screen's window */
function incidentView(cause, to) {
  const { since, until, kind, filter } = cause;
  const [start, end] = [since - LEAD_SECONDS, Math.min(to, (until ?? to) + LEAD_SECONDS)];
  const [q, isTime] = [`{ ${filter} }`, kind === 'time'];
  const title = isTime ? 'p95 of its spans' : kind === 'errors' ? 'Its failures' : 'Its spans';
  const chart = lineChart(
    title,
    isTime ? inSeconds : perSecond,
    (first, last) => go({ q, ...between(first, last) }),
    (first, last) => go(between(first, last)),
  );
  chart.mark([{ ms: since * 1000, text: 'onset', class: 'error' }, ...(until ? [{ ms: until * 1000, text: 'end' }] : [])]);
  const card = panel('card', [el('h2', title), chart.element], async () => {
    const measured = isTime ? `${splitSymptom(q).population} | quantile_over_time(duration, 0.95)` : `${q} | rate()`;
    const { series, ends, lack } = await measure(measured, windowOf({ start: `${start}`, end: `${end}` }), stepOf(end - start, 80));
    chart.show(
      [{ name: '', points: isTime ? (series[0]?.points ?? []) : sum(series, ends.length), class: kind === 'errors' ? 'failed' : 'accent' }],
      ends,
    );
    card.element.append(partialNotice(lack) || '');
    return [];
  });
  card.load();
  const when = until ? { start, end } : { start: since };
  const links = el(
    'p.links',
    el('a', { href: href(when) }, 'Home at that time'),
    el('a', { href: href({ service: cause.service, ...when }) }, cause.service),
  );
  return el(`div.two.incident.${until ? 'past' : ''}`, el('div', causeView(cause, false, when), links), card.element);
}

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const wanted = windowOf(state, '24h');
  const window = allowed(wanted);
  const [from, last] = edges(window).map((ms) => Math.floor(ms / 1000));
  const [problems, place] = [el('div.problems'), el('div.overview')];
  const earlier = el('a', { href: href({ incidents: '', start: from - window.seconds, end: from }) }, 'Earlier');
  const head = el('div.trace-head.part', el('h1', 'Incidents'), el('span.soft', rangeNote('Searched', wanted)), earlier);
  replace(root, problems, head, place);
  context.title('Incidents');

  /** @type {Cause[]} */
  let causes = [];
  /** @type {WeakMap<Cause, HTMLElement>} */
  const views = new WeakMap();
  /** @type {Set<string>} */
  const missing = new Set();
  let [to, unknown] = [last, 0];

  /** @param {Record<string, string | number>} params */
  async function ask(params) {
    /** @type {Changes} */
    const answer = await fetchJson('/api/changes', params);
    for (const reason of answer.missing) missing.add(reason);
    return answer;
  }

  /** A moment that cannot be judged ends no incident. @param {Cause} cause @param {number} lasted */
  async function followed(cause, lasted) {
    /** @param {number} end @returns {Promise<boolean>} */
    async function lastsAt(end, seconds = PROBE) {
      const { causes, result } = await ask({ start: Math.max(cause.since, end - seconds), end, ago: `${end - cause.since + MARGIN}s` });
      // A quiet store needs a longer time for enough traces.
      if (result.verdict === 'inconclusive') return seconds > PROBE || lastsAt(end, HOUR);
      return causes.some(({ service }) => service === cause.service);
    }
    return cause.until ? cause : { ...cause, until: await endOf(lastsAt, lasted, to) };
  }

  /** Whether the hour could be judged. @param {number} end */
  async function searchHour(end) {
    const answer = await ask({ end });
    for (const cause of answer.causes) if ((cause.until ?? end) >= from) causes = withCause(causes, await followed(cause, end));
    return answer.result.verdict !== 'inconclusive';
  }

  /** @param {boolean} isComplete */
  function draw(isComplete) {
    for (const cause of causes) if (!views.has(cause)) views.set(cause, incidentView(cause, to));
    const sections = [window.isLive ? 'Open' : 'Open at the end of this window', 'Past'].map((title, at) => {
      const own = causes.filter(({ until }) => Number(!!until) === at).map((cause) => views.get(cause));
      return el('section', el('h2', title), own.length > 0 ? own : el('p.soft', isComplete ? 'None was found.' : 'Searching…'));
    });
    const note = unknown > 0 && el('p.soft', `${unknown} of these hours had too few traces to tell.`);
    replace(place, partialNotice(...missing), sections, note);
  }

  const hours = Math.ceil(window.seconds / HOUR);
  /** A retry goes on from here. */
  let searched = 0;
  attempt(problems, async () => {
    await withProgress(head, async (onProgress) => {
      for (; searched < hours; searched += 1) {
        onProgress(searched, hours);
        draw(false);
        if (!(await searchHour(last - searched * HOUR))) unknown += 1;
      }
    });
    for (;;) {
      replace(problems);
      draw(true);
      if (!window.isLive) return;
      do await pause(REFRESH_MS);
      while (document.hidden);
      const before = to;
      to = Math.floor(Date.now() / 1000);
      causes = await Promise.all(causes.map((cause) => followed(cause, before)));
      for (let end = to; end > before; end -= HOUR) await searchHour(end);
    }
  });
}
