/** Hints on queries that are valid but most likely not what was meant: a duration without a unit, and a key that no span has. */

/** @import { Scope } from '../core/scope.js' */
import { attributeNames } from '../components/query_input.js';
import { fetchJson } from '../core/api_client.js';
import { button, el } from '../core/dom.js';
import { allowed } from '../core/time_range.js';
import { replaceTokens, tokens } from '../core/traceql.js';
import { href, read } from '../core/url_state.js';
import { resultKey } from './columns.js';
import { inSameSpan } from './filters.js';
import { isDuration } from './metrics_query.js';

const KEYS_MAX = 3;

/** Whether a token is a number without a unit that a duration is compared with. @param {import('../core/traceql.js').Token[]} all @param {number} at */
function lacksUnit(all, at) {
  const isCompared = isDuration(all[at - 2]?.text ?? '') && /^([<>]=?|!?=)$/.test(all[at - 1].text);
  return isCompared && /^[\d.]+$/.test(all[at].text) && Number(all[at].text) > 0 && /^(&&|\|\||[)}]|)$/.test(all[at + 1]?.text ?? '');
}

/** The query with this unit for each duration that has none. Pure. @param {string} query @param {string} unit */
export const withUnit = (query, unit) => replaceTokens(query, ({ text }, at, all) => (lacksUnit(all, at) ? text + unit : text));

/** @param {string} query */
export function unitHint(query) {
  const number = tokens(query).find((_, at, all) => lacksUnit(all, at))?.text;
  /** @param {string} unit */
  const link = (unit) => el('a', { href: href({ ...read(), q: withUnit(query, unit) }) }, `${number}${unit}`);
  return number !== undefined && el('p.partial.hint', `The duration ${number} has no unit, so it means nanoseconds. Did you mean `, link('s'), ' or ', link('ms'), '?');
}

/** The fields whose keys contain that of a field, or are a part of it. Those that end with it come first. Pure. @param {string} field @param {string[]} fields */
export function resembling(field, fields) {
  /** @param {string} name */
  const lettersOf = (name) => resultKey(name).toLowerCase().replace(/[._-]/g, '');
  const wanted = lettersOf(field);
  const isAlike = (/** @type {string} */ letters) => letters.includes(wanted) || (letters.length > 3 && wanted.includes(letters));
  const found = fields.filter((other) => other !== field && isAlike(lettersOf(other)));
  return found.sort((a, b) => Number(lettersOf(b).endsWith(wanted)) - Number(lettersOf(a).endsWith(wanted)) || a.length - b.length).slice(0, KEYS_MAX);
}

/** Whether any span of a query has a field. A series cannot tell, because it has the label "nil" also for that text. @param {string} query @param {string} field @param {Scope} scope */
export async function isPresent(query, field, scope) {
  const { traces = [] } = await fetchJson('/api/search', { q: inSameSpan(query, `${field} != nil`), limit: 1, spss: 1, ...allowed(scope.window, 'search').params });
  return traces.length > 0;
}

/** Proposes fields in place of one that no span has. @param {string} field @param {Scope} scope @param {(field: string) => void} choose */
export async function similarKeys(field, scope, choose) {
  const names = await attributeNames(allowed(scope.window).params);
  const found = resembling(field, names.map(([name]) => name)).filter((name) => !field.startsWith('.') || resultKey(name) !== resultKey(field));
  const buttons = found.map((name, at) => [at > 0 && ' or ', button(resultKey(name), () => choose(name), { class: 'link', title: name })]);
  return found.length > 0 && ['Did you mean ', buttons, '?'];
}
