/**
 * The incidents of a window: the node's records, and an analysis of the time that detection has not covered. All times are Unix seconds.
 *
 * Invariant: a change that begins in covered time is shown only from its record, so that all screens agree with the notifications.
 */

/** @import { Sides } from './comparison.js' */
/** @import { Window } from './url_state.js' */
import { fetchJson, pause, rethrowAbort } from './api_client.js';
import { allowed } from './time_range.js';
import { edges, fixedWindow, LEAD_SECONDS, read } from './url_state.js';

/**
 * @typedef {object} Cause
 * @property {string} service
 * @property {string} [namespace] Empty if it is not known
 * @property {string} kind
 * @property {string} title
 * @property {string} summary
 * @property {boolean} isUnattributed The service only shows the change
 * @property {string | null} errorMessage
 * @property {string | null} statement
 * @property {string | null} release
 * @property {number} since
 * @property {number | null} until
 * @property {Record<string, string>} confinedTo
 * @property {string[]} path Services from the users to the cause
 * @property {string} filter
 * @property {Sides<[affected: number, all: number]>} requests Those of the sample
 * @property {Sides<string>} traces
 * @property {{ message: string }[]} effects
 * @property {Record<string, string>} inputs Attributes and parameters that go with the change
 * @property {string} [environment]
 */

/**
 * @typedef {object} Changes The answer of an analysis
 * @property {{ verdict: string, message: string }} result
 * @property {Sides<number>} traces
 * @property {boolean} sampled
 * @property {string[]} missing
 * @property {Cause[]} causes
 * @property {Cause[]} pending
 * @property {{ message: string, since: number }[]} notes Changes from which nobody suffers
 */

/** @typedef {{ requests: number, affected: number, harm: string, isEstimate: boolean, filter: string }} Affected */

/**
 * @typedef {object} Incident A record, or a cause that an analysis has found
 * @property {string} [id] Only a record has one
 * @property {string} [source] The cluster that has recorded it, if several were asked
 * @property {'pending' | 'open' | 'resolved'} state
 * @property {boolean} [isRecovering]
 * @property {'newBaseline' | 'noRequests' | 'superseded' | 'expired'} [ending] Absent after a recovery
 * @property {number} start
 * @property {number | null} end
 * @property {Cause} cause
 * @property {Affected & { until: number }} impact
 * @property {(Affected & { service: string, namespace: string })[]} [services]
 * @property {{ service: string, type: string, message: string, stackTrace: string } | null} [exception]
 */

/** @typedef {{ start: number, end: number | null }} Period Without an end it lasts until now */
/** @typedef {{ lastRun: number | null, problem: string | null, covered: Period[] }} Detection */

/**
 * @typedef {object} Findings
 * @property {Incident[]} incidents The most urgent first
 * @property {Detection} [detection] Absent for a reader who gets no records
 * @property {Changes} [analysis] Of the latest time that is not covered
 * @property {string} [unknown] Why incidents may be missing although nothing was analysed
 * @property {boolean} isCovered Whether detection has covered the end of the window
 * @property {number} end That of the window
 */

export const NOT_COVERED = 'detection has not covered the whole window in every cluster';
/** A shorter time has too few traces to be analysed. */
const GAP_MIN = 60;
/** A silence is real if it is found again after this wait, and its onset has moved by no more than that many seconds. */
const CONFIRMATION_MS = 2000;
const ONSET_ERROR = 30;

/** The parts of a time that are not covered, the latest first. Pure. @param {Period[]} covered Ascending @param {number} start @param {number} end */
export function gapsIn(covered, start, end) {
  const gaps = [];
  let from = start;
  for (const period of covered) {
    gaps.push({ start: from, end: Math.min(end, period.start) });
    from = Math.max(from, period.end ?? Infinity);
  }
  gaps.push({ start: from, end });
  return gaps.filter((gap) => gap.end - gap.start >= Math.min(GAP_MIN, end - start)).reverse();
}

/** @param {Period[]} covered @param {number} time */
const isCoveredAt = (covered, time) => covered.some(({ start, end }) => start <= time && time <= (end ?? Infinity));

/** Whether both are of one service and kind, and overlap. Pure. @param {Cause} a @param {Cause} b */
export const isSameCause = (a, b) =>
  a.service === b.service && a.kind === b.kind && a.since <= (b.until ?? Infinity) && b.since <= (a.until ?? Infinity);

/** Whether an analysis may show a cause: it began outside of the covered time, and has no record. Pure. @param {Cause} cause @param {Incident[]} records @param {Period[]} covered */
export const isUnrecorded = (cause, records, covered) =>
  !isCoveredAt(covered, cause.since) && !records.some((record) => isSameCause(record.cause, cause));

/** Whether a cause lies in a service, or passes through it. Pure. @param {Cause} cause @param {import('./requests.js').ServiceId} id */
export function concerns(cause, { service, namespace }) {
  if (cause.service !== service) return cause.path.includes(service);
  return namespace === undefined || !cause.namespace || cause.namespace === namespace;
}

/** Pure. @param {Cause} cause @param {number} analysedUntil @param {Incident['state']} [state] @returns {Incident} */
export function incidentOf(cause, analysedUntil, state = cause.until ? 'resolved' : 'open') {
  const [affected, requests] = cause.requests.new;
  const impact = { requests, affected, harm: '', isEstimate: true, filter: cause.filter, until: cause.until ?? analysedUntil };
  return { state, start: cause.since, end: cause.until, cause, impact };
}

/** @param {Incident} incident */
const urgency = ({ state, isRecovering }) => (state === 'resolved' ? 0 : isRecovering ? 1 : state === 'pending' ? 2 : 3);

/** Pure. @param {Incident[]} incidents */
export const byUrgency = (incidents) => incidents.toSorted((a, b) => urgency(b) - urgency(a) || b.start - a.start);

/** The root causes that affect requests at the end of the window. Pure. @param {Findings} findings */
export function activeCauses({ incidents, isCovered, end }) {
  /** @param {Incident} incident */
  const lasts = ({ id, state, isRecovering, impact }) => (state === 'open' && !isRecovering && (id || !isCovered)) || (state !== 'pending' && impact.until >= end);
  return incidents.filter((incident) => lasts(incident) && !incident.cause.isUnattributed).map(({ cause }) => cause);
}

/**
 * @param {Window} window
 * @param {{ service?: string, namespace?: string }} [only]
 * @returns {Promise<{ incidents: Incident[], detection?: Detection, gaps?: string[] }>}
 */
export async function loadRecords({ params }, { service, namespace } = {}) {
  const { tenant, env } = read();
  // Records belong to one tenant.
  if (tenant?.includes('|')) return { incidents: [] };
  return fetchJson('/api/incidents', { ...params, env, service, namespace, pending: 'true' });
}

/**
 * A fixed window is compared with the time before it. In one that ends now, or that begins before the first span, the node finds the
 * moment itself. After an onset only the first half hour is compared, so that an incident that is over keeps its cause.
 * @param {Window} window
 * @param {string} [q]
 * @returns {Promise<Changes>}
 */
async function analyse(window, q) {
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

/** A cause lies in the namespace that has this share of its affected requests. */
const NAMESPACE_SHARE = 0.9;

/**
 * An analysis knows services only by their names. Where several namespaces have the name, the counts of the affected requests tell which.
 * @param {Incident} incident @returns {Promise<string>} Empty if the name needs none, or no namespace stands out
 */
async function namespaceOf({ cause: { service, filter }, start, impact }) {
  const { params } = allowed(fixedWindow(start, Math.max(impact.until, start + 1)));
  /** @param {string} [q] @returns {Promise<{ namespace: string, count: number }[]>} The busiest first */
  const rowsOf = async (q) => (await fetchJson('/api/counts', { by: 'service', service, q, prefer: 'summaries', ...params })).rows;
  const rows = (await rowsOf()).length > 1 ? await rowsOf(`{ ${filter} }`) : [];
  return rows[0]?.count >= NAMESPACE_SHARE * rows.reduce((sum, { count }) => sum + count, 0) ? rows[0].namespace : '';
}

/** The onset of a lasting silence. @param {Changes} changes */
const silenceIn = ({ causes }) => causes.find(({ kind, isUnattributed, until }) => kind === 'calls' && isUnattributed && !until)?.since;

/** Loads the findings of one screen, again and again. */
export class IncidentSource {
  /** The answer about a gap that has ended does not change. @type {{ end: number, analysis: Changes } | undefined} */
  #past;
  /** The onset of the silence in the last analysis of the present. @type {number | undefined} */
  #silence;
  /** By the service and onset of an analysed cause. @type {Map<string, string>} */
  #namespaces = new Map();

  /** @param {string} [filter] Narrows an analysis @param {{ service?: string, namespace?: string }} [only] Narrows the records */
  constructor(filter, only) {
    this.q = filter === '{ }' ? undefined : filter;
    this.only = only;
  }

  /** @param {Window} window @returns {Promise<Findings>} */
  async load(window) {
    const { incidents: records, detection, gaps = [] } = await loadRecords(window, this.only);
    const covered = detection?.covered ?? [];
    const [start, last] = edges(window).map((ms) => Math.floor(ms / 1000));
    const end = Math.min(last, Math.floor(Date.now() / 1000));
    const [gap] = gapsIn(covered, start, end);
    const isCovered = !gap || gap.end < end;
    if (!gap) return { incidents: byUrgency(records), detection, isCovered, end };
    // An analysis would read the spans of this cluster alone.
    if (read().clusters) return { incidents: byUrgency(records), detection, unknown: gaps[0] ?? NOT_COVERED, isCovered: true, end };

    const isFirst = gap.start === start;
    const analysis = await (isCovered ? this.#analysePast(gap, isFirst) : this.#analysePresent(window, gap, isFirst));
    const found = [
      ...analysis.causes.map((cause) => incidentOf(cause, gap.end)),
      ...(isCovered ? [] : analysis.pending).map((cause) => incidentOf(cause, gap.end, 'pending')),
    ];
    const shown = found.filter(({ cause, impact }) => impact.until >= start && isUnrecorded(cause, records, covered));
    await Promise.all(shown.map((incident) => this.#locate(incident)));
    return { incidents: byUrgency([...records, ...shown]), detection, analysis, isCovered, end };
  }

  /** @param {Incident} incident */
  async #locate(incident) {
    const { cause } = incident;
    const key = `${cause.since} ${cause.service}`;
    cause.namespace ||= this.#namespaces.get(key) ?? (await namespaceOf(incident).catch(rethrowAbort)) ?? '';
    this.#namespaces.set(key, cause.namespace);
  }

  /**
   * While earlier spans are still arriving, the present looks like a silence whose onset moves on.
   * @param {Window} window @param {{ start: number, end: number }} gap @param {boolean} isFirst Whether the window begins with it
   * @returns {Promise<Changes>}
   */
  async #analysePresent(window, gap, isFirst) {
    const former = this.#silence;
    const analysis = await analyse(isFirst ? window : fixedWindow(gap.start, gap.end), this.q);
    const silence = (this.#silence = window.isLive ? silenceIn(analysis) : undefined);
    if (silence === undefined || silence - (former ?? -Infinity) <= ONSET_ERROR) return analysis;
    if (former !== undefined) return { ...analysis, causes: [], pending: [], result: { verdict: 'inconclusive', message: 'earlier spans are still arriving' } };
    await pause(CONFIRMATION_MS);
    return this.#analysePresent(window, gap, isFirst);
  }

  /**
   * The page of a service asks about all services and narrows the answer itself. All readers then send the same request, which the node
   * runs once.
   * @param {{ start: number, end: number }} gap @param {boolean} isFirst
   */
  async #analysePast(gap, isFirst) {
    if (this.#past?.end === gap.end) return this.#past.analysis;
    const { service, namespace } = this.only ?? {};
    const q = service === undefined ? this.q : undefined;
    /** @type {Changes} */
    const all = await (isFirst ? fetchJson('/api/changes', { q, end: gap.end }) : analyse(fixedWindow(gap.start, gap.end), q));
    const causes = all.causes.filter((cause) => service === undefined || concerns(cause, { service, namespace }));
    this.#past = { end: gap.end, analysis: { ...all, causes } };
    return this.#past.analysis;
  }
}
