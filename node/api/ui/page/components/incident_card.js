/** The card of an incident, which every screen shows alike: its title, state, time, impact and facts. */

/** @import { Affected, Detection, Incident } from '../core/incidents.js' */
/** @import { Child } from '../core/dom.js' */
import { el } from '../core/dom.js';
import { count, counted, inSeconds, moment, percent } from '../core/format.js';
import { href, LEAD_SECONDS } from '../core/url_state.js';

const SERVICES_MAX = 5;
/** @type {Record<string, string>} */
const HARMS = { failure: 'failed', slowness: 'slow', lag: 'delayed', absence: 'missing' };

const now = () => Math.floor(Date.now() / 1000);

/** @param {number} seconds */
export const minute = (seconds) => moment(seconds * 1000, 16);

/** @param {string} text */
export const capitalised = (text) => text.replace(/^./, (letter) => letter.toUpperCase());

/** @param {Affected} figures */
export function impactText({ requests, affected, harm, isEstimate }) {
  const share = `${percent(affected / requests)} ${HARMS[harm] ?? 'affected'}`;
  return `${share}: ${isEstimate && harm ? 'about ' : ''}${count(affected)} of ${counted(requests, harm ? 'request' : 'sampled request')}`;
}

/** Why an incident has ended without a recovery. */
const ENDINGS = {
  newBaseline: 'The change has lasted for a day, and now counts as the new baseline.',
  noRequests: 'The affected operations have sent no spans for a while, so their state is unknown.',
  superseded: 'Its traces have been read, and any cause in them has an incident of its own.',
  expired: 'Its spans have been deleted, so its state is unknown.',
};

/** Whether requests are still being affected, as far as is known. @param {Incident} incident */
const lasts = ({ state, isRecovering }) => state !== 'resolved' && !isRecovering;

/** The time of the affected requests, as a window. @param {Incident} incident */
export const ownWindow = ({ start, impact }) => ({ start, end: Math.max(impact.until, start + 1) });

/** The same with the time around it. @param {Incident} incident */
export const surroundings = (incident) =>
  incident.end ? { start: incident.start - LEAD_SECONDS, end: Math.min(now(), incident.end + LEAD_SECONDS) } : { start: incident.start, end: null };

/** @param {Incident} incident */
function stateOf({ id, state, isRecovering, ending }) {
  if (ending) return 'Closed';
  if (!id && state !== 'pending') return state === 'open' ? 'Found in traces' : 'Ended';
  return isRecovering ? 'Open, recovering' : capitalised(state);
}

/** @param {Incident} incident */
function timeOf(incident) {
  const { start, impact } = incident;
  const seconds = Math.max(1, impact.until - start);
  // An estimate, or an end that comes from counts, is known only to the minute.
  const isRough = impact.isEstimate || impact.until % 60 === 0;
  const length = isRough ? `about ${inSeconds(60 * Math.max(1, Math.round(seconds / 60)))}` : inSeconds(seconds);
  return lasts(incident) ? `Since ${minute(start)}, for ${length}` : `${minute(start)} to ${minute(impact.until)}, for ${length}`;
}

/** @param {Incident} incident @returns {[label: string, value: Child][]} */
function factsOf({ cause, exception, services = [], state, ending }) {
  const { summary, errorMessage, statement, release, confinedTo, inputs, path, environment } = cause;
  const thrown = exception && [exception.type, exception.message.split('\n')[0]].filter(Boolean).join(': ');
  const names = services.slice(0, SERVICES_MAX).map(({ service }) => service);
  const more = services.length - names.length;
  const error = thrown || errorMessage;
  return [
    ['Change', summary !== cause.title && summary],
    ['Error', error && el('code', error)],
    ['Statement', statement && el('code', statement)],
    ['Release', release],
    ...Object.entries(confinedTo)
      .filter(([key, place]) => key !== 'version' || place !== release)
      .map(([key, place]) => /** @type {[string, Child]} */ ([capitalised(key), place])),
    ['Inputs', Object.entries(inputs).map((input) => input.join('=')).join(', ')],
    ['Path', path.length > 1 && path.join(' → ')],
    ['Affects', names.join(', ') + (more > 0 ? ` and ${more} more` : '')],
    ['Environment', environment],
    ['Closed', ending && ENDINGS[ending]],
    ['Next', state === 'pending' && 'If it lasts, an incident opens. Nobody has been notified.'],
  ];
}

/** A record and its figures belong to one cluster. @param {Incident} incident */
const clusterOf = ({ source }) => (source ? { clusters: source } : {});

/** @param {Incident} incident @param {boolean} isBrief */
function linksOf(incident, isBrief) {
  const { id, cause, impact } = incident;
  const { traces, inputs } = cause;
  const both = { trace: traces.new, with: traces.old || null, by: Object.keys(inputs).join() || null };
  // Missing requests cannot be listed, so their link shows the gap.
  const spans = impact.harm === 'absence' || !id ? surroundings(incident) : ownWindow(incident);
  return [
    traces.new
      ? el('a', { href: href(both) }, traces.old ? 'Compare with a normal trace' : 'Affected trace')
      : traces.old && el('a', { href: href({ trace: traces.old }) }, 'Example trace'),
    el('a', { href: href({ q: `{ ${impact.filter} }`, ...spans, ...clusterOf(incident) }) }, 'Show spans'),
    !isBrief && el('a', { href: href({ map: '', ...(lasts(incident) ? surroundings(incident) : ownWindow(incident)) }) }, 'Service map'),
  ];
}

/** @param {Incident} incident @param {{ isBrief?: boolean, links?: Child }} [options] A brief card has no facts */
export function incidentCard(incident, { isBrief = false, links } = {}) {
  const { id, source, state, cause, impact } = incident;
  const title = id ? el('a', { href: href({ incident: id, since: null, ...clusterOf(incident) }) }, cause.title) : cause.title;
  const facts = isBrief ? [] : factsOf(incident).filter(([, value]) => value);
  return el(
    `article.cause.${lasts(incident) ? state : 'ended'}`,
    el('header', el('span.badge', stateOf(incident)), el('h2', title), !!cause.namespace && el('span', `in namespace ${cause.namespace}`), !!source && el('span', `in cluster ${source}`), isBrief && !!cause.environment && el('span', `in ${cause.environment}`), el('span.soft', timeOf(incident))),
    impact.requests > 0 && el('p.impact', impactText(impact)),
    facts.length > 0 && el('dl', facts.map(([label, value]) => [el('dt', label), el('dd', value)])),
    el('p.links', linksOf(incident, isBrief), links),
  );
}

/** When detection last ran, and its problem. @param {Detection | undefined} detection */
export function detectionNote(detection) {
  if (!detection) return [];
  const { lastRun, problem, covered } = detection;
  const isRunning = covered.at(-1)?.end === null;
  const ran = lastRun ? `Detection last ran ${inSeconds(Math.max(1, now() - lastRun))} ago. ` : isRunning ? '' : 'Detection has not run yet. ';
  return [ran, problem && el('span.warning', `${capitalised(problem)}. `)];
}
