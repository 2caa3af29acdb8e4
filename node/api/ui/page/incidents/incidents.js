/** Open and past incidents: the node's records, and the analysis of the hours before it began to record. */

/** @import { Cause } from '../components/changes.js' */
/** @import { IncidentRecord } from './record.js' */
import { attempt, partialNotice } from '../components/error_view.js';
import { withProgress } from '../components/panel.js';
import { fetchJson, pause } from '../core/api_client.js';
import { button, el, replace } from '../core/dom.js';
import { counted } from '../core/format.js';
import { allowed } from '../core/time_range.js';
import { edges, href, windowOf } from '../core/url_state.js';
import { Analysis, analysedView, HOUR, isSameCause } from './analysis.js';
import { recordView, REFRESH_MS } from './record.js';

/** Each incident has a chart, so a long list is drawn in parts. */
const PAGE = 20;

/** @typedef {{ cause: Cause, draw: () => HTMLElement }} Item */

class IncidentList {
  element = el('div.overview');
  /** @type {IncidentRecord[]} */
  records = [];
  isSearching = true;
  #limit = PAGE;
  /** @type {WeakMap<Cause, HTMLElement>} */
  #views = new WeakMap();

  /** @param {Analysis} analysis @param {boolean} isLive */
  constructor(analysis, isLive) {
    this.analysis = analysis;
    this.openTitle = isLive ? 'Open' : 'Open at the end of this window';
  }

  draw() {
    const { causes, missing, unknownHours, to } = this.analysis;
    const unrecorded = causes.filter((cause) => !this.records.some((record) => isSameCause(record.cause, cause)));
    const items = [
      ...this.records.map((record) => ({ cause: record.cause, draw: () => recordView(record) })),
      ...unrecorded.map((cause) => ({ cause, draw: () => analysedView(cause, to) })),
    ].sort((a, b) => b.cause.since - a.cause.since);
    const lasting = items.filter(({ cause }) => !cause.until);
    const past = items.filter(({ cause }) => cause.until);
    const note = unknownHours > 0 && el('p.soft', `${counted(unknownHours, 'hour')} had too few traces to analyse.`);
    replace(this.element, partialNotice(...missing), this.#section(this.openTitle, lasting), this.#section('Past', past), note);
  }

  /** @param {string} title @param {Item[]} items */
  #section(title, items) {
    const shown = items.slice(0, this.#limit);
    for (const { cause, draw } of shown) if (!this.#views.has(cause)) this.#views.set(cause, draw());
    const showMore = () => {
      this.#limit += PAGE;
      this.draw();
    };
    return el(
      'section',
      el('h2', title),
      shown.map(({ cause }) => this.#views.get(cause)),
      items.length === 0 && el('p.soft', this.isSearching ? 'Searching…' : 'None was found.'),
      items.length > shown.length && button('Show more', showMore),
    );
  }
}

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const window = windowOf(state, '24h');
  const start = Math.floor(edges(window)[0] / 1000);
  const [analysableFrom, end] = edges(allowed(window)).map((ms) => Math.floor(ms / 1000));
  const analysis = new Analysis(analysableFrom, end);
  const list = new IncidentList(analysis, window.isLive);
  const problems = el('div.problems');
  const earlier = el('a', { href: href({ incidents: '', start: start - window.seconds, end: start }) }, 'Earlier');
  const analyseAll = button('Analyse traces', () => attempt(problems, () => analyseUntil(end)), {
    title: 'Also finds incidents that have no record, such as those in imported traces',
  });
  const head = el('div.trace-head.part', el('h1', 'Incidents'), earlier, analyseAll);
  replace(root, problems, head, list.element);
  context.title('Incidents');

  /** @returns {Promise<number | null>} The time since which incidents are recorded */
  async function loadRecords() {
    // Records belong to one tenant.
    if (state.tenant?.includes('|')) return null;
    const listing = await fetchJson('/api/incidents', { start, end: window.isLive ? undefined : end, env: state.env });
    list.records = listing.incidents;
    return listing.recordedSince;
  }

  /** @param {number} last */
  async function analyseUntil(last) {
    const hours = Math.ceil((last - analysis.from) / HOUR);
    list.isSearching = true;
    await withProgress(head, async (onProgress) => {
      for (let done = 0; done < hours; done += 1) {
        onProgress(done, hours);
        list.draw();
        await analysis.searchHour(last - done * HOUR);
      }
    });
    list.isSearching = false;
    list.draw();
  }

  attempt(problems, async () => {
    await analyseUntil(Math.min(end, (await loadRecords()) ?? end));
    replace(problems);
    while (window.isLive) {
      do await pause(REFRESH_MS);
      while (document.hidden);
      const isRecorded = (await loadRecords()) !== null;
      await analysis.extendToNow(!isRecorded);
      list.draw();
    }
  });
}
