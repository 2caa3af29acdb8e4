/** The page of one error group: its history, its chart, its stack trace, the affected endpoints and examples. */

/** @import { Group } from '../core/errors.js' */
import { copyButton } from '../components/clipboard.js';
import { serviceLabel } from '../components/colour.js';
import { lineChart } from '../components/line_chart.js';
import { keepLoaded } from '../components/refresh.js';
import { countCell, pagedTable } from '../components/tables.js';
import { endsOf } from '../core/counts.js';
import { el, replace } from '../core/dom.js';
import { loadGroup, messageOf, operationOf } from '../core/errors.js';
import { clock, count, counted, inSeconds, percent, short, shortId } from '../core/format.js';
import { Scope } from '../core/scope.js';
import { between, go, href, LEAD_SECONDS, read } from '../core/url_state.js';
import { historyNote, statusBadge } from '../overview/error_groups.js';

const ROWS = 10;

/** The half hours before and after a moment. @param {number} seconds */
const around = (seconds) => between((seconds - LEAD_SECONDS) * 1000, (seconds + LEAD_SECONDS) * 1000);

/** The service of a group, as an address has it. @param {Group} group @param {Scope} scope */
const serviceOf = ({ service, namespace }, { only }) => ({ service, namespace: namespace || only.namespace });

/** Which of the group's failures the page counts, if not those that began here. @param {Scope} scope */
function selectionOf({ only: { operation, peer, system, origin } }) {
  if (operation !== undefined) return `Counted in the requests of ${operation}. `;
  if (peer !== undefined) return `Counted in the calls to ${peer || system}. `;
  return origin ? 'Counted where this service saw it first, which may be a call. ' : '';
}

/** @param {Group} group @param {Scope} scope */
function headOf(group, scope) {
  const { service, spanName, firstSeen, lastSeen, firstRelease, introducedBy, regressedAt } = group;
  const q = `{ ${group.filter} }`;
  /** @param {string} label @param {number} seconds */
  const moment = (label, seconds) => el('span', `${label} `, el('a', { href: href({ ...read(), ...around(seconds) }), title: 'Show that hour' }, clock(seconds * 1000)));
  return [
    el('h1', messageOf(group)),
    el(
      'div.trace-head',
      statusBadge(group),
      el('a.plain', { href: scope.link(serviceOf(group, scope)) }, serviceLabel(service, spanName ? operationOf(group) : undefined, serviceOf(group, scope).namespace)),
      moment('First seen', firstSeen),
      firstRelease && el('span', introducedBy ? `Introduced by ${introducedBy}` : `First release ${firstRelease}`),
      regressedAt !== undefined && moment('Regressed', regressedAt),
      moment('Last seen', lastSeen),
      countCell(scope, q, group.count, counted(group.count, 'span')),
      el('a', { href: scope.searchLink(q, { panel: 'breakdown' }) }, 'Group by'),
      el('a', { href: scope.searchLink(q, { panel: 'breakdown', by: 'resource.service.version' }) }, 'By release'),
    ),
    el('p.soft.range', scope.note + selectionOf(scope) + (group.count > 0 && group.failedRequests === 0 ? 'It has failed no request. ' : '') + historyNote(group) || null),
  ];
}

/** @param {Group} group @param {Scope} scope @param {Group['endpoints'][0]} endpoint */
const endpointCells = (group, scope, { operation, count: own }) => [
  operation ? el('a.cut', { href: scope.link({ ...serviceOf(group, scope), endpoint: operation }), title: operation }, operation) : el('span.soft', '(outside of a known request)'),
  count(own),
  percent(own / group.count),
];

/** @param {Group['examples'][0]} example */
const exampleCells = ({ traceID: trace, spanID: span, start }) => [el('a', { href: href({ trace, span }) }, el('code', shortId(trace))), el('time', clock(start * 1000))];

/** @param {Group['exception']} exception */
function exceptionView({ type, message, stackTrace } = { type: '', message: '', stackTrace: '' }) {
  const isRepeated = stackTrace.includes(type) && stackTrace.includes(message);
  return [
    !isRepeated && el('p.value', [type, message].filter(Boolean).join(': ')),
    stackTrace ? el('pre.stack-trace', { tabindex: 0 }, stackTrace) : el('p.soft', 'Its newest examples have none.'),
  ];
}

/** @param {string} rule */
const ruleView = (rule) => [
  el('p.soft', 'Add this to ', el('code', 'classification.rules'), ' in the limits of the tenant. This group then counts as no failure, and all others stay. ', copyButton(rule, 'Copy', 'Copy the rule')),
  el('pre.expected-rule', { tabindex: 0 }, rule),
];

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const { error: id = '', endpoint: operation, origin, peer, type, system } = state;
  const scope = Scope.ofService(state).narrowed({ operation, origin, peer, type, system });
  let q = '';
  const head = el('div.error-head');
  const chartTitle = el('h2');
  const chart = lineChart('Failures over time', short, (from, to) => go(scope.searchOf(q, between(from, to))));
  const endpoints = pagedTable('error-endpoints', { Endpoint: '', Count: 'number', Share: 'number' }, ROWS, 'None in this window.');
  const examples = pagedTable('examples', { Trace: '', Time: '' }, ROWS, 'No trace is stored.');
  const exception = el('div.exception');
  /** @param {string} title @param {HTMLElement} body */
  const section = (title, body) => el('section', el('h2', title), body);
  const rule = el('div.exception');
  const expected = section('Mark as expected', rule);
  const details = el(
    'div.overview',
    { hidden: true },
    head,
    el('section.card', chartTitle, chart.element),
    section('Stack trace', exception),
    el('div.two', section('Affected endpoints', endpoints.element), section('Examples', examples.element)),
    expected,
  );
  const content = el('div.part', details);

  const alerts = keepLoaded(scope, content, async () => {
    const answer = await loadGroup(id, scope);
    const { group } = answer;
    q = `{ ${group.filter} }`;
    context.title(messageOf(group));
    details.hidden = false;
    replace(head, headOf(group, answer.scope));
    replace(chartTitle, `Failures per ${inSeconds(answer.step)}`);
    chart.show([{ name: 'Failed spans', points: group.counts, class: 'failed' }], endsOf(answer, group.counts));
    const began = group.status === 'new' ? [{ ms: group.firstSeen * 1000, text: 'first seen' }] : [];
    chart.mark(group.regressedAt === undefined ? began : [{ ms: group.regressedAt * 1000, text: 'regressed' }]);
    endpoints.show(group.endpoints.map((endpoint) => () => endpointCells(group, scope, endpoint)));
    examples.show(group.examples.map((example) => () => exampleCells(example)));
    replace(exception, exceptionView(group.exception));
    expected.hidden = !group.rule;
    replace(rule, group.rule && ruleView(group.rule));
    return [answer.lack];
  });
  replace(root, alerts, content);
}
