/** Open and past incidents: the node's records, and the analysis of the times that detection has not covered. */

/** @import { Cause, Detection } from '../core/incidents.js' */
/** @import { IncidentRecord } from './record.js' */
import { attempt, partialNotice } from '../components/error_view.js';
import { detectionNote } from '../components/incident_card.js';
import { withProgress } from '../components/panel.js';
import { keepFresh, REFRESH_MS } from '../components/refresh.js';
import { button, el, replace } from '../core/dom.js';
import { counted } from '../core/format.js';
import { gapsIn, isUnrecorded, loadRecords, NOT_COVERED } from '../core/incidents.js';
import { allowed } from '../core/time_range.js';
import { edges, href, windowOf } from '../core/url_state.js';
import { Analysis, analysedView, HOUR } from './analysis.js';
import { recordView } from './record.js';

/** Each incident has a chart, so a long list is drawn in parts. */
const PAGE = 20;

/** @typedef {{ cause: Cause, isPast: boolean, draw: () => HTMLElement }} Item */

class IncidentList {
  element = el('div.overview');
  /** @type {IncidentRecord[]} */
  records = [];
  /** @type {Detection | undefined} */
  detection;
  /** Why the records of some clusters may be missing. @type {string[]} */
  gaps = [];
  /** @type {Analysis[]} */
  analyses = [];
  /** Whether the reader has asked for an analysis of covered time, into which traces were imported. */
  showsCovered = false;
  isSearching = true;
  #limit = PAGE;
  /** @type {WeakMap<Cause, HTMLElement>} */
  #views = new WeakMap();

  /** @param {boolean} isLive */
  constructor(isLive) {
    this.openTitle = isLive ? 'Open' : 'Open at the end of this window';
  }

  /** Whether a cause of an analysis is listed. @param {Cause} cause */
  shows = (cause) => isUnrecorded(cause, this.records, this.showsCovered ? [] : (this.detection?.covered ?? []));

  draw() {
    const analysed = this.analyses.flatMap(({ causes, to, followedTo }, at) =>
      causes
        .filter(this.shows)
        .map((cause) => ({ cause, isPast: !!cause.until || (at > 0 && followedTo === to), draw: () => analysedView(cause, followedTo) })),
    );
    const recorded = this.records.map((record) => ({ cause: record.cause, isPast: record.state === 'resolved', draw: () => recordView(record) }));
    const items = [...recorded, ...analysed].sort((a, b) => b.cause.since - a.cause.since);
    const unknownHours = this.analyses.reduce((sum, analysis) => sum + analysis.unknownHours, 0);
    replace(
      this.element,
      partialNotice(...this.gaps, ...this.analyses.flatMap(({ missing }) => [...missing])),
      this.#section(this.openTitle, items.filter(({ isPast }) => !isPast)),
      this.#section('Past', items.filter(({ isPast }) => isPast)),
      el('p.soft', detectionNote(this.detection), unknownHours > 0 && `${counted(unknownHours, 'hour')} had too few traces to analyse.`),
    );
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
  const [analysableFrom, end] = edges(allowed(window)).map((ms) => Math.floor(Math.min(ms, Date.now()) / 1000));
  const list = new IncidentList(window.isLive);
  const problems = el('div.problems');
  const earlier = el('a', { href: href({ incidents: '', start: start - window.seconds, end: start }) }, 'Earlier');
  const analyseAll = button('Analyse traces', () => attempt(problems, analyseWholeWindow), {
    title: 'Also finds incidents that have no record, such as those in imported traces',
  });
  const head = el('div.trace-head.part', el('h1', 'Incidents'), earlier, !state.clusters && analyseAll);
  replace(root, problems, head, list.element);
  context.title('Incidents');

  async function loadList() {
    const { incidents, detection, gaps = [] } = await loadRecords(window);
    list.gaps = gaps;
    list.records = /** @type {IncidentRecord[]} */ (incidents);
    list.detection = detection;
  }

  /** The first analysis is that of the window's end, and is empty if detection has covered that. @param {{ start: number, end: number }[]} times The latest first */
  async function analyse(times) {
    const all = times[0]?.end === end ? times : [{ start: end, end }, ...times];
    list.analyses = all.map((time) => new Analysis(time.start, time.end));
    const hours = list.analyses.flatMap((analysis) =>
      Array.from({ length: Math.ceil((analysis.to - analysis.from) / HOUR) }, (_, at) => ({ analysis, end: analysis.to - at * HOUR })),
    );
    list.isSearching = true;
    await withProgress(head, async (onProgress) => {
      for (const [done, hour] of hours.entries()) {
        onProgress(done, hours.length);
        list.draw();
        await hour.analysis.searchHour(hour.end);
      }
    });
    list.isSearching = false;
    list.draw();
  }

  function analyseWholeWindow() {
    list.showsCovered = true;
    return analyse([{ start: analysableFrom, end }]);
  }

  let isAnalysed = false;
  keepFresh(problems, async () => {
    await loadList();
    const covered = list.detection?.covered ?? [];
    if (state.clusters) {
      // An analysis would read the spans of this cluster alone.
      if (list.gaps.length === 0 && gapsIn(covered, start, end).length > 0) list.gaps = [NOT_COVERED];
      list.isSearching = false;
    } else if (!isAnalysed) await analyse(gapsIn(covered, analysableFrom, end));
    else if (covered.at(-1)?.end !== null) await list.analyses[0].extendToNow();
    isAnalysed = true;
    // A change that began before detection did may have no record, however long it lasts.
    const last = window.isLive ? Math.floor(Date.now() / 1000) : end;
    for (const analysis of list.analyses.slice(1)) await analysis.follow(last, list.shows);
    list.draw();
    return window.isLive ? REFRESH_MS : undefined;
  });
}
