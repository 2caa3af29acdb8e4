/** "What changed?": the node's causes for a window, or one line that there are none. The node does all the statistics. */

/** @import { Sides } from '../core/comparison.js' */
/** @import { Window } from '../core/url_state.js' */
import { fetchJson } from '../core/api_client.js';
import { el } from '../core/dom.js';
import { counted, moment } from '../core/format.js';
import { allowed } from '../core/time_range.js';
import { href, LEAD_SECONDS, read, windowOf } from '../core/url_state.js';
import { panel, withProgress } from './panel.js';
import { refresh } from './tables.js';

/**
 * @typedef {object} Cause
 * @property {string} service
 * @property {string} kind
 * @property {string} message
 * @property {number} since Unix seconds
 * @property {number | null} until
 * @property {Record<string, string>} confinedTo
 * @property {string[]} path Services from the users to the cause
 * @property {string} filter
 * @property {Sides<string>} traces
 * @property {{ message: string }[]} effects
 * @property {Record<string, string>} inputs Attributes and parameters that go with the change
 */

/**
 * @typedef {object} Changes
 * @property {{ verdict: string, message: string }} result
 * @property {Sides<number>} traces
 * @property {boolean} sampled
 * @property {string[]} missing
 * @property {Cause[]} causes
 * @property {{ message: string, since: number }[]} notes Changes from which nobody suffers
 */

const CAUSES_MAX = 3;
/** A verdict is renewed at most this often. */
const VERDICT_MS = 30_000;

/**
 * A fixed window is compared with the time before it. In one that ends now, or that begins before the first span, the node finds the
 * moment itself. After an onset only the first half hour is compared, so that an incident that is over keeps its cause.
 * @param {Window} window
 * @param {string} [filter]
 * @returns {Promise<Changes>}
 */
export async function loadChanges(window, filter) {
  const q = filter === '{ }' ? undefined : filter;
  const { onset } = window;
  if (onset) return fetchJson('/api/changes', { q, start: onset, end: onset + Math.min(LEAD_SECONDS, window.seconds - LEAD_SECONDS) });
  if (window.isLive) return fetchJson('/api/changes', { q });
  const { params } = allowed(window);
  /** @type {Changes} */
  const changes = await fetchJson('/api/changes', { q, ...params });
  // In a large store, the counts have already been searched for a change within the window.
  if (changes.traces.old > 0 || changes.sampled) return changes;
  /** @type {Changes} */
  const found = await fetchJson('/api/changes', { q, end: params.end });
  return found.causes.length > 0 ? found : changes;
}

/** @param {number} seconds */
const minute = (seconds) => moment(seconds * 1000, 16);

/** @param {Cause} cause */
const when = ({ since, until }) => (until ? `From ${minute(since)} to ${minute(until)}` : `Since ${minute(since)}`);

/** @param {Changes} changes @param {boolean} [isBrief] Only the first cause, without its effects and without notes */
export const changesView = (changes, isBrief = false) => [causesView(changes, isBrief), isBrief ? [] : notesView(changes)].flat();

/** @param {Changes} changes */
function notesView({ notes }) {
  if (notes.length === 0) return [];
  const items = notes.map(({ since, message }) => el('li', `Since ${minute(since)} ${message}`));
  return el('details.soft', el('summary', `${counted(notes.length, 'other change')}: ${notes[0].message}`), el('ul', items));
}

/** @param {Changes} changes @param {boolean} isBrief */
function causesView({ result, causes }, isBrief) {
  if (causes.length === 0) {
    const text = result.verdict === 'same' ? result.message.replace(/^n/, 'N') : `What changed is unknown: ${result.message}`;
    return el('p.soft', `${text}. `, !isBrief && el('a', { href: href({ incidents: '', since: null }) }, 'Past incidents'));
  }
  return causes.slice(0, isBrief ? 1 : CAUSES_MAX).map((cause) => causeView(cause, isBrief));
}

/** @param {Cause} cause @param {boolean} isBrief @param {import('../core/url_state.js').Changes} [window] Of its links, if not the screen's */
export function causeView(cause, isBrief, window) {
  const { service, message, confinedTo, path, filter, traces, effects, inputs } = cause;
  const both = { trace: traces.new, with: traces.old || null, by: Object.keys(inputs).join() || null };
  const places = Object.entries(confinedTo).map((place) => place.join(' '));
  return el(
    'div.cause',
    el('p', el('strong', `${when(cause)} ${message}`)),
    el(
      'p.links',
      traces.new
        ? el('a', { href: href(both) }, 'Compare with a normal trace')
        : traces.old && el('a', { href: href({ trace: traces.old }) }, 'Example trace'),
      el('a', { href: href({ q: `{ ${filter} }`, ...window }) }, 'Show spans'),
      !isBrief && el('a', { href: href({ map: '', ...window }) }, 'Service map'),
      !isBrief && !window && el('a', { href: href({ ...read(), since: null, start: cause.since, end: null }) }, 'Zoom to incident'),
      el('span.soft', [path.length > 1 ? path.join(' → ') : service, ...places.filter((place) => !message.includes(place))].join(', ')),
    ),
    !isBrief &&
      effects.length > 0 &&
      el(
        'ul.soft',
        effects.slice(0, CAUSES_MAX).map((effect) => el('li', effect.message)),
      ),
  );
}

/**
 * A place that fills itself with the first cause. A failure stays a quiet line, because the screen has its own answer.
 * @param {Promise<Changes>} loading
 */
export function changesLine(loading) {
  const place = el('section.part.changes', el('p.soft', 'Looking for changes…'));
  withProgress(place, () => loading).then(
    (changes) => place.replaceChildren(...changesView(changes, true)),
    (error) => place.replaceChildren(unknown(error)),
  );
  return place;
}

/** @param {import('../core/url_state.js').State} state @param {string} spans @param {(services: string[]) => void} [onCauses] */
export function changesPanel(state, spans, onCauses) {
  const place = el('div', el('p.soft', 'Looking for changes…'));
  let dueAtMs = 0;
  /** @param {Changes} changes */
  function show(changes) {
    refresh(place, changesView(changes));
    onCauses?.(changes.causes.map(({ service }) => service));
    // A new node has its verdict with the next refresh.
    if (changes.result.verdict !== 'inconclusive') dueAtMs = Date.now() + VERDICT_MS;
  }
  return panel('changes', place, async () => {
    if (Date.now() >= dueAtMs) await loadChanges(windowOf(state), spans).then(show, (error) => place.replaceChildren(unknown(error)));
    return [];
  });
}

/** @param {Error} error */
export const unknown = ({ message }) => el('p.soft', `What changed is unknown: ${message}`);
