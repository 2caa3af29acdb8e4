/** Saved queries and archived traces: their requests, and the conversion between a saved query and an address. */

/** @import { Changes } from '../core/url_state.js' */
import { fetchJson, isAborted } from '../core/api_client.js';
import { el, replace } from '../core/dom.js';

/**
 * @typedef {object} SavedQuery
 * @property {string} id
 * @property {number} [revision]
 * @property {string} name
 * @property {string} query
 * @property {string} since As in the settings: `1h30m`
 * @property {string} [clusters]
 * @property {Record<string, string>} [layout]
 * @property {string} [author]
 * @property {boolean} [isDeclared] The settings declare it, so it is read-only
 * @property {boolean} isOwnView
 * @property {{ grants: string[] }} [view]
 */

/**
 * Times are Unix seconds.
 * @typedef {object} ArchivedTrace
 * @property {string} id
 * @property {number} revision
 * @property {string} traceId
 * @property {string} note
 * @property {string} author
 * @property {string} [editor]
 * @property {number} created
 * @property {number} expires
 * @property {number} spans
 * @property {string} service
 * @property {string} name
 * @property {boolean} isOwnView
 * @property {{ grants: string[] }} [view]
 */

/** The parameters of Search that a saved query keeps beside its text. */
export const LAYOUT = /** @type {const} */ (['list', 'spss', 'sort', 'panel', 'by']);

/** @type {Record<string, number>} */
const SECONDS = { w: 604_800, d: 86_400, h: 3600, m: 60, s: 1 };

/** @type {(params: Record<string, string>) => Promise<{ queries: SavedQuery[], traces: ArchivedTrace[], maySave: boolean, mayArchive: boolean }>} */
export const loadSaved = (params) => fetchJson('/api/saved', params);

/** @type {(action: string, fields: object) => Promise<{ id: string, revision: number }>} */
export const changeSaved = (action, fields) => fetchJson('/api/saved/change', {}, { action, ...fields });

/** A length of time in one unit, as an address has it. A single day is `24h`, as in the header. @param {number} seconds */
export function sinceOf(seconds) {
  const unit = ['d', 'h', 'm'].find((name) => seconds % SECONDS[name] === 0 && !(name === 'd' && seconds === SECONDS.d));
  const exact = `${seconds / SECONDS[unit ?? 's']}${unit ?? 's'}`;
  // An address has six digits at most.
  return exact.length <= 7 ? exact : `${Math.ceil(seconds / SECONDS.h)}h`;
}

/** The search that a saved query opens. Its text has its environment, so the header's choice must not narrow it. @param {SavedQuery} saved @returns {Changes} */
export function searchOf({ id, revision, query, since, clusters, layout = {} }) {
  const seconds = [...since.matchAll(/(\d+)([wdhms])/g)].reduce((sum, [, digits, unit]) => sum + Number(digits) * SECONDS[unit], 0);
  const kept = Object.fromEntries(LAYOUT.map((field) => [field, layout[field]]));
  return { ...kept, q: query, since: sinceOf(seconds), env: null, clusters: clusters ?? null, saved: id, revision };
}

/** The permanent address of a saved query. @param {string} id @returns {Changes} */
export const addressOf = (id) => ({ saved: id, since: null, env: null, clusters: null });

/** Names the view of a record that is not the reader's own. @param {SavedQuery | ArchivedTrace} record */
export const otherView = ({ isOwnView, view }) =>
  !isOwnView && el('span.soft', ` (view ${view?.grants.map((grant) => grant.replace(/.*[/:]/, '')).join(', ')})`);

/**
 * Runs a change and shows its refusal in `place`. A write is never repeated by itself.
 * @param {Element} place
 * @param {() => Promise<unknown>} change
 */
export async function attemptChange(place, change) {
  if (place.ariaBusy === 'true') return;
  replace(place).ariaBusy = 'true';
  try {
    await change();
  } catch (error) {
    if (!isAborted(error)) replace(place, el('p.problem', { role: 'alert' }, /** @type {Error} */ (error).message));
  }
  place.ariaBusy = null;
}
