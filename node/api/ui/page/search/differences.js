/** "What is different here?": the node's findings about the selected traces, against the other traces with the same root. */

import { serviceLabel } from '../components/colour.js';
import { attempt, partialNotice } from '../components/error_view.js';
import { fetchComparison, inMillis, outOf } from '../core/comparison.js';
import { button, el, replace } from '../core/dom.js';
import { short, times } from '../core/format.js';
import { allowed, rangeNote } from '../core/time_range.js';
import { href, read } from '../core/url_state.js';
import { inTracesWith } from './filters.js';

/**
 * @param {HTMLElement} place
 * @param {string} q without hints
 * @param {import('../core/scope.js').Scope} scope
 * @param {string} [selection]
 */
export async function showDifferences(place, q, scope, selection) {
  const answer = await fetchComparison({ q, selection, ...allowed(scope.window).params });
  const explainSlowest = () => attempt(place, () => showDifferences(place, q, scope, 'slowest'));
  const items = answer.findings.map((finding) => item(finding, q));
  replace(
    place,
    items.length === 0 && el('p', answer.result.message),
    answer.new && el('div.soft', `${answer.new} against ${answer.old}${answer.sampled ? ', from a sample' : ''}`),
    el('div.soft.range', rangeNote('Compared', scope.window) || null),
    partialNotice(...answer.missing),
    el('ul.findings', items),
    items.length === 0 && answer.selection !== 'slowest' && button('Why are the slowest 5 % slow?', explainSlowest),
  );
}

/** @param {import('../core/comparison.js').Finding} finding @param {string} query */
function item(finding, query) {
  const { kind, service, what, operation, detail, filter, requests, traces, effects = [] } = finding;
  const values = [finding.old, finding.new];
  const counts = values.map(short).join(' → ');
  const change = {
    time: [!!finding.times && el('b', times(finding.times), ' slower, '), values.map(inMillis).join(' → ')],
    calls: el('b', counts, what ? ' calls' : detail === 'model' ? ' model calls' : ' calls one after the other'),
    tokens: el('b', `${counts} ${detail} tokens`),
    errors: el('span.error', `! ${detail || 'failed'}`),
    attribute: null,
  }[kind];
  return el(
    'li',
    el('p', kind === 'attribute' ? el('code', `${what} = ${detail}`) : serviceLabel(service, what || operation), ' ', change),
    el('p.soft', `${outOf(requests.new)} traces of ${operation}; others ${outOf(requests.old)}`),
    effects.slice(0, 3).map((effect) => el('p.soft', effect)),
    el(
      'p.links',
      traces.new && el('a', { href: href({ trace: traces.new, q: filter ? `{ ${filter} }` : null }) }, 'Example'),
      traces.new && traces.old && el('a', { href: href({ trace: traces.new, with: traces.old }) }, 'Compare with a usual one'),
      filter && el('a', { href: href({ ...read(), q: inTracesWith(query, filter) }) }, 'Add as a filter'),
    ),
  );
}
