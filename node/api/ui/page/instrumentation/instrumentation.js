/** The node's instrumentation check, of all services or of one. */

import { serviceLabel } from '../components/colour.js';
import { nothingIn } from '../components/empty_state.js';
import { attempt, partialNotice } from '../components/error_view.js';
import { withProgress } from '../components/panel.js';
import { pagedTable } from '../components/tables.js';
import { fetchJson } from '../core/api_client.js';
import { el, replace } from '../core/dom.js';
import { count, counted, shortId } from '../core/format.js';
import { Scope } from '../core/scope.js';
import { allowed, rangeNote } from '../core/time_range.js';

/** @typedef {Record<'title' | 'service' | 'subject' | 'fix', string> & { spans: number, example: { trace: string, span: string } }} Finding */

const CHECKS = 'missing parents, services without a name, IDs in span names, endpoints without a route, and duplicate spans';

/** @param {Finding[]} findings Of one kind @param {Scope} scope */
function section(findings, scope) {
  const { element, show } = pagedTable('mistakes', { Service: '', Subject: 'message', Spans: 'number', 'Example trace': '' }, 8, '');
  show(
    findings.map(({ service, subject, spans, example }) => () => [
      el('a', { href: scope.link({ service, namespace: service === scope.only.service ? scope.only.namespace : null }) }, serviceLabel(service)),
      subject || '–',
      count(spans),
      el('a', { href: scope.link(example) }, el('code', shortId(example.trace))),
    ]),
  );
  return el('section', el('h2', findings[0].title), el('p.partial', findings[0].fix), element);
}

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const { service, namespace } = state;
  const scope = Scope.ofService(state);
  const { window, spans: q } = scope;
  const place = el('div.overview.part');
  context.title('Instrumentation');
  replace(root, el('h1', 'Instrumentation check', service !== undefined && ` of ${service}`, !!namespace && ` (${namespace})`), place);
  attempt(place, async () => {
    /** @type {{ spans: number, is_sample: boolean, findings: Finding[], lack: string }} */
    const { spans, is_sample, findings, lack } = await withProgress(place, () => fetchJson('/api/instrumentation', { q, ...allowed(window).params }));
    replace(
      place,
      partialNotice(lack),
      el('p.soft', rangeNote('Checked', window), `Checked ${is_sample ? 'a sample of ' : ''}${counted(spans, 'span')} for ${CHECKS}.`),
      spans === 0 ? nothingIn(window) : findings.length === 0 && el('p', 'No problems were found.'),
      Array.from(Map.groupBy(findings, ({ title }) => title).values(), (some) => section(some, scope)),
    );
  });
}
