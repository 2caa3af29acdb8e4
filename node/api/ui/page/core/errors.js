/**
 * Client of `/api/errors`. The node decides where a failure began, which messages are the same, whether an error is new,
 * and which groups match a text. Times are Unix seconds.
 */

/** @import { Steps } from './counts.js' */
/** @import { Scope } from './scope.js' */
import { fetchCounted, rowStepsIn, stepFor } from './counts.js';

/** @typedef {'new' | 'regressed' | 'ongoing' | 'unknown'} Status `unknown`: the history is too short to tell */

/**
 * @typedef {object} Group
 * @property {string} id
 * @property {string} service
 * @property {string} namespace
 * @property {string} error Empty if the spans give no reason
 * @property {boolean} [isOther] The service's excess groups, and those whose texts were thinned away
 * @property {string} spanName Empty for requests that give a reason, whose group spans endpoints
 * @property {string} [host] Of calls that no service has answered
 * @property {number} count In the window
 * @property {number} failedRequests The part of `count` that has failed a request
 * @property {number[]} counts
 * @property {Status} status
 * @property {number} firstSeen Over the whole retention
 * @property {number} lastSeen
 * @property {number | null} historyStart Since when an earlier occurrence would be known
 * @property {string} firstRelease
 * @property {string} [introducedBy] The release that has brought it
 * @property {number} [regressedAt]
 * @property {{ operation: string, count: number }[]} endpoints The most affected first
 * @property {{ traceID: string, spanID: string, start: number }[]} examples The newest first
 * @property {string} filter
 * @property {{ type: string, message: string, stackTrace: string }} [exception] Only of a group that is loaded alone
 * @property {string} [rule] Likewise: the rule that marks it as expected
 */

/** @typedef {Steps & { lack: string, scope: Scope }} Counted */
/** @typedef {Counted & { groups: Group[], groupCount: number, statusCounts: Record<Status, number> }} Groups Those that have failed the most requests first */

/** A row and the page of its group have the same steps, and so the same range. @param {Scope} scope */
const stepIn = ({ window }) => stepFor(window, rowStepsIn(window));

/** @param {Scope} scope @param {{ status?: string, text?: string, limit: number }} options @returns {Promise<Groups>} */
export const loadGroups = (scope, options) => fetchCounted('/api/errors', scope, options, stepIn(scope));

/** @param {string} id @param {Scope} scope @returns {Promise<Counted & { group: Group }>} */
export const loadGroup = (id, scope) => fetchCounted(`/api/errors/${encodeURIComponent(id)}`, scope, {}, stepIn(scope));

/** Pure. @param {Group} group */
export const messageOf = ({ error, isOther }) => (isOther ? 'Other errors' : error || 'failed');

/** The span that failed, or else the endpoints that did. Pure. @param {Group} group @returns {string | undefined} */
export function operationOf({ spanName, host, endpoints }) {
  if (host) return `${spanName} to ${host}`;
  const [first, ...others] = endpoints.map(({ operation }) => operation).filter(Boolean);
  return spanName || (others.length > 0 ? `${first} and others` : first);
}
