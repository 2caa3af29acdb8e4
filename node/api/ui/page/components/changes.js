/** "What changed?": the cards of a window's incidents, or one line that there are none. */

/** @import { Changes, Findings } from '../core/incidents.js' */
/** @import { Window } from '../core/url_state.js' */
import { el, replace } from '../core/dom.js';
import { counted } from '../core/format.js';
import { activeCauses, IncidentSource } from '../core/incidents.js';
import { href } from '../core/url_state.js';
import { capitalised, detectionNote, incidentCard, minute } from './incident_card.js';
import { panel, withProgress } from './panel.js';

const CARDS_MAX = 3;
/** An analysis of the present is renewed at most this often. */
const ANALYSIS_MS = 30_000;

/** @param {Window} window @param {string} [filter] */
export const loadFindings = (window, filter) => new IncidentSource(filter).load(window);

/** @param {Changes} changes */
function notesView({ notes }) {
  if (notes.length === 0) return [];
  const items = notes.map(({ since, message }) => el('li', `Since ${minute(since)} ${message}`));
  return el('details.soft', el('summary', `${counted(notes.length, 'other change')}: ${notes[0].message}`), el('ul', items));
}

/** The sentence for a window without incidents. @param {Findings} findings */
function verdictOf({ analysis, isCovered, unknown }) {
  if (unknown) return `No incident is recorded, but ${unknown}. `;
  if (isCovered || !analysis || analysis.result.verdict === 'changed') return 'No incident in this window. ';
  const { verdict, message } = analysis.result;
  return verdict === 'same' ? `${capitalised(message)}. ` : `What changed is unknown: ${message}. `;
}

/** @param {Findings} findings @param {boolean} [isBrief] Without facts and notes @param {boolean} [hidesResolved] */
function findingsView(findings, isBrief = false, hidesResolved = false) {
  const { incidents, detection, analysis, isCovered } = findings;
  const shown = incidents.filter(({ state }) => !hidesResolved || state !== 'resolved').slice(0, CARDS_MAX);
  const hidden = incidents.length - shown.length;
  const all = hidden > 0 ? el('a', { href: href({ incidents: '' }) }, counted(hidden, shown.length > 0 ? 'more incident' : 'past incident')) : el('a', { href: href({ incidents: '', since: null }) }, 'Past incidents');
  return [
    shown.map((one, at) => incidentCard(one, { isBrief: isBrief || (at > 0 && (one.state === 'resolved' || one.isRecovering)) })),
    el('p.soft', incidents.length === 0 && verdictOf(findings), detectionNote(detection), (!isBrief || hidden > 0) && all),
    !isBrief && !isCovered && analysis && notesView(analysis),
  ];
}

/**
 * A place that fills itself with brief cards. A failure stays a quiet line, because the screen has its own answer.
 * @param {Promise<Findings>} loading
 */
export function changesLine(loading) {
  const place = el('section.part.changes', el('p.soft', 'Looking for changes…'));
  withProgress(place, () => loading).then(
    (findings) => replace(place, findingsView(findings, true)),
    (error) => place.replaceChildren(unknown(error)),
  );
  return place;
}

/**
 * @param {import('../core/scope.js').Scope} scope
 * @param {{ spans?: string, isBrief?: boolean, onCauses?: (causes: import('../core/incidents.js').Cause[]) => void }} [options]
 *   `isBrief`: without facts, and while the window ends now, without the incidents that are over
 */
export function changesPanel(scope, { spans = scope.spans, isBrief = false, onCauses } = {}) {
  const place = el('div', el('p.soft', 'Looking for changes…'));
  const source = new IncidentSource(spans, scope.only);
  let dueAtMs = 0;
  /** @param {Findings} findings */
  function show(findings) {
    replace(place, findingsView(findings, isBrief, isBrief && scope.window.isLive));
    onCauses?.(activeCauses(findings));
    // A new node has its verdict with the next refresh.
    if (!findings.isCovered && findings.analysis?.result.verdict !== 'inconclusive') dueAtMs = Date.now() + ANALYSIS_MS;
  }
  return panel('changes', place, async () => {
    if (Date.now() >= dueAtMs) await source.load(scope.window).then(show, (error) => place.replaceChildren(unknown(error)));
    return [];
  });
}

/** @param {Error} error */
const unknown = ({ message }) => el('p.soft', `What changed is unknown: ${message}`);
