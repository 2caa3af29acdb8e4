/** Client of `/api/errors`. The node decides where a failure began, which messages are the same, and whether an error is new. Times are Unix seconds. */

/** @import { Only, Steps } from './counts.js' */
/** @import { Window } from './url_state.js' */
import { fetchJson } from './api_client.js';
import { countedTime, rowStepsIn, stepFor, stepsIn } from './counts.js';

/** @typedef {'new' | 'regressed' | 'ongoing' | 'unknown'} Status `unknown`: the history is too short to tell */

/**
 * @typedef {object} Group
 * @property {string} id
 * @property {string} service
 * @property {string} namespace
 * @property {string} error Empty if the spans give no reason
 * @property {boolean} [isOther] The service's excess groups, and those whose texts were thinned away
 * @property {string} spanName Empty for requests that give a reason, whose group spans endpoints
 * @property {number} count In the window
 * @property {number[]} counts
 * @property {Status} status
 * @property {number} firstSeen Over the whole retention
 * @property {number} lastSeen
 * @property {number | null} historyStart Since when an earlier occurrence would be known
 * @property {string} firstRelease
 * @property {number} [regressedAt]
 * @property {{ operation: string, count: number }[]} endpoints The most affected first
 * @property {{ traceID: string, spanID: string, start: number }[]} examples The newest first
 * @property {string} filter
 * @property {{ type: string, message: string, stackTrace: string }} [exception] Only of a group that is loaded alone
 */

/** @typedef {Steps & { groups: Group[], groupCount: number, statusCounts: Record<Status, number>, lack: string }} Groups The most frequent first */

/** @param {Window} range @param {Only & { origin?: 'service', status?: string, limit: number }} options @returns {Promise<Groups>} */
export const loadGroups = (range, options) => fetchJson('/api/errors', { ...options, ...countedTime(range, stepFor(range, rowStepsIn(range))) });

/** @param {string} id @param {Window} range @param {{ service?: string }} only @returns {Promise<Steps & { group: Group, lack: string }>} */
export const loadGroup = (id, range, only) =>
  fetchJson(`/api/errors/${encodeURIComponent(id)}`, { ...only, ...countedTime(range, stepFor(range, stepsIn(range))) });

/** Pure. @param {Group} group */
export const messageOf = ({ error, isOther }) => (isOther ? 'Other errors' : error || 'failed');

/** The span that failed, or else the endpoints that did. Pure. @param {Group} group @returns {string | undefined} */
export function operationOf({ spanName, endpoints }) {
  const [first, ...others] = endpoints.map(({ operation }) => operation).filter(Boolean);
  return spanName || (others.length > 0 ? `${first} and others` : first);
}

/** Whether a group has all these words, in any case. Pure. @param {Group} group @param {string} text */
export function hasWords(group, text) {
  const texts = [messageOf(group), group.service, group.spanName, group.firstRelease, ...group.endpoints.map(({ operation }) => operation)];
  const all = texts.join('\n').toLowerCase();
  return text.toLowerCase().split(/\s+/).every((word) => all.includes(word));
}
