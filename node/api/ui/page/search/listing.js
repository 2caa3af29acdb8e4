/** Loads the rows of a search: page by page, the newest ones while it is live, and for a file the spans that a page leaves out of a trace. */

/** @import { Window } from '../core/url_state.js' */
/** @import { Found } from './results.js' */
import { fetchJson } from '../core/api_client.js';
import { percentOf } from '../core/previews.js';
import { slowestFirst } from '../core/traceql.js';
import { withColumns } from './columns.js';
import { inSameSpan } from './filters.js';
import { foundOf, searchAmong, spanFields, spansOf } from './results.js';
import { slowestSpans } from './slowest_spans.js';

/** @typedef {{ query: string, traces: Found[], lack: string }} Batch The answer of one search */
/** @typedef {() => Promise<{ batches: Batch[], next?: Pager }>} Pager Loads a page */

const PAGE = 200;
/** The node's default limit on the spans of each trace. */
export const SPANS_MAX = 100;
const ID_DIGITS = 16;

export class Listing {
  /** By the query that has found it and its id: bands of durations may each have spans of one trace. @type {Map<string, Found & { query: string }>} */
  #found = new Map();
  /** @type {Pager | undefined} */
  #next;
  /** @type {Promise<Found[]> | undefined} */
  #loading;
  /** Why answers were partial. @type {string[]} */
  lacks = [];
  /** Called while the first page of a long search loads, whose certain traces are listed by then. @type {((percent: number) => void) | undefined} */
  onPreview;

  /**
   * @param {object} search
   * @param {string} search.query
   * @param {string[]} search.columns
   * @param {Window} search.window
   * @param {boolean} search.listsSpans
   * @param {'newest' | 'slowest traces' | 'slowest spans'} search.order
   * @param {number} search.spss The most spans of each trace
   */
  constructor(search) {
    const { query, window, order } = search;
    this.search = order === 'slowest spans' ? { ...search, spss: SPANS_MAX } : search;
    this.#next = order === 'slowest spans' ? slowestSpans(query, window, PAGE, this.#pagesOf) : this.#pagesOf(query);
  }

  get hasMore() {
    return !!this.#next;
  }

  /** @returns {Found[]} */
  get traces() {
    return [...new Map(Array.from(this.#found.values(), (trace) => [trace.id, trace])).values()];
  }

  get rows() {
    return this.search.listsSpans ? [...this.#found.values()].flatMap(spansOf) : this.traces;
  }

  /** The matching spans of the loaded traces. */
  get matches() {
    return [...this.#found.values()].reduce((sum, { matches }) => sum + matches, 0);
  }

  /** @param {string} query */
  #withFields(query) {
    return withColumns(query, this.search.listsSpans ? spanFields(this.search.columns) : []);
  }

  /** @param {string} query @param {Record<string, string | number>} when @returns {Promise<Batch & { cursor: string }>} */
  async #ask(query, when) {
    const { order, spss } = this.search;
    const q = this.#withFields(query);
    const params = { q: order === 'slowest traces' ? slowestFirst(q) : q, limit: PAGE, spss, nanos: 'true', ...when };
    /** @param {any} preview */
    const show = (preview) => {
      // The slowest spans are chosen from the answers of several searches.
      if (order !== 'slowest spans') this.#add({ query, traces: (preview.traces ?? []).map(foundOf), lack: '' });
      this.onPreview?.(percentOf(preview));
    };
    const { traces = [], lack, cursor } = await fetchJson('/api/search', params, undefined, this.onPreview && show);
    return { query, traces: traces.map(foundOf), lack, cursor };
  }

  /** @type {(query: string, after?: Pager, cursor?: string) => Pager} */
  #pagesOf = (query, after, cursor) => async () => {
    const batch = await this.#ask(query, { ...this.search.window.params, ...(cursor && { cursor }) });
    return { batches: [batch], next: batch.cursor ? this.#pagesOf(query, after, batch.cursor) : after };
  };

  /** Returns its traces. @param {Batch} batch */
  #add({ query, traces, lack }) {
    if (lack) this.lacks.push(lack);
    for (const trace of traces) this.#found.set(`${trace.id} ${query}`, Object.assign(trace, { query }));
    return traces;
  }

  /** Loads the next page, or joins its load. Returns its traces. */
  loadMore() {
    const load = async () => {
      const { batches = [], next = undefined } = (await this.#next?.().catch(this.#explain)) ?? {};
      this.#next = next;
      return batches.flatMap((batch) => this.#add(batch));
    };
    return (this.#loading ??= load().finally(() => (this.#loading = undefined)));
  }

  /** A syntax error is told of the query as it was typed, without the added fields. @param {{ column?: number }} error @returns {Promise<never>} */
  #explain = async (error) => {
    const { query, columns, window } = this.search;
    if (error.column) await fetchJson('/api/search', { q: withColumns(query, columns), limit: 1, ...window.params });
    throw error;
  };

  /** Returns the traces that are new, or have more matches. @param {number} seconds */
  async poll(seconds) {
    const { query, traces, lack } = await this.#ask(this.search.query, { since: `${seconds}s` });
    const listed = Map.groupBy(this.#found.values(), ({ id }) => id);
    /** @param {Found} trace */
    const isNews = ({ id, matches, spans }) => listed.get(id)?.reduce((sum, part) => sum + part.matches, 0) !== matches || listed.get(id)?.[0].spans !== spans;
    const news = traces.filter(isNews);
    for (const { id } of news) for (const part of listed.get(id) ?? []) this.#found.delete(`${id} ${part.query}`);
    return this.#add({ query, traces: news, lack });
  }

  /** Loads the spans that the node has left out of the loaded traces, until there are so many rows. @param {number} rowsMax */
  async loadRestOfTraces(rowsMax) {
    let room = rowsMax - this.rows.length;
    const cut = [...this.#found.values()].filter(({ matched, matches }) => matched.length < matches);
    /**
     * A trace with too many matches is searched in 16 parts, by one more last digit of its span ids.
     * @param {string} query @param {Found[]} traces @param {string} suffix
     */
    const load = async (query, traces, suffix) => {
      if (traces.length === 0 || room <= 0) return;
      const narrowed = (/** @type {string} */ ids) => this.#withFields(inSameSpan(query, suffix ? `${ids} && span:id =~ ".*${suffix}"` : ids));
      const parts = await searchAmong(traces, narrowed, { spss: SPANS_MAX, ...this.search.window.params });
      const stillCut = traces.filter((trace) => {
        const { matched = [], matches = 0 } = parts.get(trace.id) ?? {};
        const known = new Set(trace.matched.map(({ spanID }) => spanID));
        const added = matched.filter(({ spanID }) => !known.has(spanID));
        trace.matched = [...trace.matched, ...added];
        room -= added.length;
        return matched.length < matches && suffix.length < ID_DIGITS;
      });
      for (const digit of '0123456789abcdef') await load(query, stillCut, digit + suffix);
    };
    for (const [query, traces] of Map.groupBy(cut, (trace) => trace.query)) await load(query, traces, '');
  }
}
