/**
 * Finds the incidents of a time without records in its traces.
 *
 * The node is asked what changed in each hour. A cause that outlasts its hour is followed against the time before its onset.
 */

/** @import { Cause, Changes } from '../core/incidents.js' */
import { partialNotice } from '../components/error_view.js';
import { lineChart } from '../components/line_chart.js';
import { panel } from '../components/panel.js';
import { fetchJson } from '../core/api_client.js';
import { el } from '../core/dom.js';
import { inSeconds, perSecond } from '../core/format.js';
import { incidentOf, isSameCause } from '../core/incidents.js';
import { maxOf } from '../core/lists.js';
import { stepOf, sum } from '../core/metrics.js';
import { measure } from '../core/requests.js';
import { splitSymptom } from '../core/traceql.js';
import { between, go, LEAD_SECONDS, windowOf } from '../core/url_state.js';
import { cardWithChart } from './record.js';

/** All times here are in seconds. */
export const HOUR = 3600;
/** A cause lasts at a moment if it shows in this time before it. Its end is found as exactly. */
const PROBE = 300;
/** The baseline ends this long before the onset. */
const MARGIN = 15;

/**
 * The causes with one more, the open ones first and then the latest. Those of one service and kind that overlap are one. Pure.
 * @param {Cause[]} known
 * @param {Cause} cause
 */
export function withCause(known, cause) {
  /** @param {Cause} other */
  const isSame = (other) => isSameCause(other, cause);
  const same = [...known.filter(isSame), cause].sort((a, b) => a.since - b.since);
  const until = same.every((one) => one.until) ? maxOf(same.map((one) => one.until ?? 0)) : null;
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
export function analysedView(cause, to) {
  const { since, until, kind, filter } = cause;
  const [start, end] = [since - LEAD_SECONDS, Math.min(to, (until ?? to) + LEAD_SECONDS)];
  const [q, isTime] = [`{ ${filter} }`, kind === 'time'];
  const title = isTime ? 'p95 latency' : kind === 'errors' ? 'Errors' : 'Spans';
  const chart = lineChart(
    title,
    isTime ? inSeconds : perSecond,
    (first, last) => go({ q, ...between(first, last) }),
    { zoomsInPlace: true },
  );
  chart.mark([{ ms: since * 1000, text: 'onset', class: 'error' }, ...(until ? [{ ms: until * 1000, text: 'end' }] : [])]);
  const card = panel('card', [el('h2', title), chart.element], async () => {
    const measured = isTime ? `${splitSymptom(q).population} | quantile_over_time(duration, 0.95)` : `${q} | rate()`;
    const { series, ends, lack } = await measure(measured, windowOf({ start: `${start}`, end: `${end}` }), { step: stepOf(end - start, 80) });
    chart.show(
      [{ name: '', points: isTime ? (series[0]?.points ?? []) : sum(series, ends.length), class: kind === 'errors' ? 'failed' : 'accent' }],
      ends,
    );
    card.element.append(partialNotice(lack) || '');
    return [];
  });
  card.load();
  return cardWithChart(incidentOf(cause, to), card.element);
}

export class Analysis {
  /** @type {Cause[]} */
  causes = [];
  /** Reasons for partial answers. @type {Set<string>} */
  missing = new Set();
  unknownHours = 0;
  /** The ends of the hours that a retry leaves out. @type {Set<number>} */
  #searched = new Set();

  /** @param {number} from @param {number} to */
  constructor(from, to) {
    this.from = from;
    this.to = to;
    /** The causes without an end have lasted until then. */
    this.followedTo = to;
  }

  /** @param {number} end */
  async searchHour(end) {
    if (this.#searched.has(end)) return;
    const verdict = await this.#searchAt(end);
    if (verdict === 'inconclusive') this.unknownHours += 1;
    // An answer prefers the causes that last at its end, so earlier ends show those that the main one hides.
    if (verdict === 'changed') for (let at = end - PROBE; at > Math.max(this.from, end - HOUR); at -= PROBE) await this.#searchAt(at);
    this.#searched.add(end);
  }

  /** Looks for further causes, and for the ends of the known ones. */
  async extendToNow() {
    const before = this.to;
    this.to = Math.floor(Date.now() / 1000);
    await this.follow(this.to, () => true);
    for (let end = this.to; end > before; end -= HOUR) await this.#searchAt(end);
  }

  /** Brings the lasting causes up to a later time, also beyond the analysed one. @param {number} end @param {(cause: Cause) => boolean} isWanted */
  async follow(end, isWanted) {
    /** @param {Cause} cause */
    const updated = async (cause) => {
      if (cause.until || !isWanted(cause) || end <= this.followedTo) return cause;
      const followed = await this.#followed(cause, this.followedTo, end);
      const last = followed.until ?? end;
      const { causes = [] } = last - cause.since <= HOUR ? await this.#ask({ start: cause.since, end: last }) : {};
      return { ...followed, requests: (causes.find((other) => isSameCause(other, cause)) ?? cause).requests };
    };
    this.causes = await Promise.all(this.causes.map(updated));
    this.followedTo = Math.max(end, this.followedTo);
  }

  /** Returns the verdict. @param {number} end */
  async #searchAt(end) {
    const answer = await this.#ask({ end });
    for (const cause of answer.causes) {
      const seen = { ...cause, until: cause.until ?? end };
      const isKnown = this.causes.some((known) => isSameCause(known, seen) && known.since <= cause.since + PROBE);
      if (!isKnown && seen.until >= this.from) this.causes = withCause(this.causes, await this.#followed(cause, end));
    }
    return answer.result.verdict;
  }

  /** @param {Record<string, string | number>} params */
  async #ask(params) {
    /** @type {Changes} */
    const answer = await fetchJson('/api/changes', params);
    for (const reason of answer.missing) this.missing.add(reason);
    return answer;
  }

  /** @param {Cause} cause @param {number} lasted */
  async #followed(cause, lasted, to = this.to) {
    if (cause.until) return cause;
    const until = await endOf((end) => this.#lastsAt(cause, end), lasted, to);
    return until ? { ...cause, until } : cause;
  }

  /** A moment that cannot be judged ends no incident. @param {Cause} cause @param {number} end @returns {Promise<boolean>} */
  async #lastsAt(cause, end, seconds = PROBE) {
    const { causes, result } = await this.#ask({ start: Math.max(cause.since, end - seconds), end, ago: `${end - cause.since + MARGIN}s` });
    // A quiet store needs a longer time for enough traces.
    if (result.verdict === 'inconclusive') return seconds > PROBE || this.#lastsAt(cause, end, HOUR);
    return causes.some(({ service }) => service === cause.service);
  }
}
