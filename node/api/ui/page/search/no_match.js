/** Says why a search has found nothing: the window, the nearest match, and conditions that find nothing by themselves. */

import { nearest, nothingIn } from '../components/empty_state.js';
import { el } from '../core/dom.js';
import { onlyFilter, queryOf, seeksWords } from '../core/traceql.js';

/** Most conditions that are searched separately. */
const ASKED_MAX = 6;

/** @param {string} query @param {import('../core/scope.js').Scope} scope */
export async function noMatch(query, scope) {
  const { window, state } = scope;
  const conditions = onlyFilter(query) ?? [];
  const alone = conditions.length > 1 ? conditions.slice(0, ASKED_MAX) : [];
  const [last, ...others] = await Promise.all([query, ...alone.map((one) => `{ ${one} }`)].map(nearest));
  const apart = conditions.map((one) => `{ ${one} }`).join(' && ');
  const matchesApart = alone.length > 0 && others.every(Boolean) && (await nearest(apart));
  const { q: typed = '', counted } = state;
  const hadPairs = queryOf(typed) !== typed && seeksWords(query) && !onlyFilter(query);
  return el(
    'div.nothing',
    nothingIn(window),
    Number(counted) > 0 && el('p', `${Number(counted).toLocaleString('en-US')} matching spans were counted, of which none is stored any more.`),
    el('p', last ? ['The last match is from ', last] : (!window.isLive || window.seconds < 604_800) && 'Nothing matches in the last 7 days either.'),
    hadPairs && el('p', el('a', { href: scope.link({ q: `"${typed}"` }) }, 'Search for the whole text as a value')),
    matchesApart && el('p', 'No single span meets all conditions. ', el('a', { href: scope.link({ q: apart, list: 'traces' }) }, 'Match them anywhere in a trace')),
    alone.map((one, at) => !others[at] && el('p', el('code', one), ' finds nothing by itself.')),
  );
}
