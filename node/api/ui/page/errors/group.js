/** The page of one error group: its history, its chart, the affected endpoints, releases, examples and its stack trace. */

/** @import { Details, Group } from '../core/errors.js' */
import { serviceLabel } from '../components/colour.js';
import { lineChart } from '../components/line_chart.js';
import { pagedTable, refresh } from '../components/tables.js';
import { endsOf, ratesOf } from '../core/counts.js';
import { el, replace } from '../core/dom.js';
import { loadGroup, messageOf } from '../core/errors.js';
import { clock, count, counted, percent, perSecond, shortId } from '../core/format.js';
import { between, go, href, LEAD_SECONDS, read } from '../core/url_state.js';
import { historyNote, statusBadge } from '../overview/error_groups.js';
import { keepLoaded } from './live_answer.js';

const ROWS = 10;

/** @param {number} seconds */
const time = (seconds) => el('time', clock(seconds * 1000));

/** The half hours before and after a moment. @param {number} seconds */
const around = (seconds) => between((seconds - LEAD_SECONDS) * 1000, (seconds + LEAD_SECONDS) * 1000);

/** @param {Group} group */
function headOf(group) {
  const { service, spanName, firstSeen, lastSeen, firstRelease, regressedAt } = group;
  const q = `{ ${group.filter} }`;
  /** @param {string} label @param {number} seconds */
  const moment = (label, seconds) => el('span', `${label} `, el('a', { href: href({ ...read(), ...around(seconds) }), title: 'Show that hour' }, clock(seconds * 1000)));
  return [
    el('h1', messageOf(group)),
    el(
      'div.trace-head',
      statusBadge(group),
      el('a.plain', { href: href({ service }) }, serviceLabel(service, spanName || undefined)),
      moment('First seen', firstSeen),
      firstRelease && el('span', `First release ${firstRelease}`),
      regressedAt !== undefined && moment('Regressed', regressedAt),
      moment('Last seen', lastSeen),
      el('a.count', { href: href({ q }), title: 'Show spans' }, counted(group.count, 'span')),
      el('a', { href: href({ q, panel: 'breakdown' }) }, 'Group by'),
    ),
    el('p.soft.range', historyNote(group) || null),
  ];
}

/** @param {Group} group @param {Group['endpoints'][0]} endpoint */
const endpointCells = ({ service, count: all }, { operation, count: own }) => [
  operation ? el('a.cut', { href: href({ service, endpoint: operation }), title: operation }, operation) : el('span.soft', '(outside of a known request)'),
  count(own),
  percent(own / all),
];

/** @param {Details['releases'][0]} release */
const releaseCells = ({ release, count: own, firstSeen, lastSeen }) => [el('span.cut', release || '(none)'), count(own), time(firstSeen), time(lastSeen)];

/** @param {Group['examples'][0]} example */
const exampleCells = ({ traceID: trace, spanID: span, start }) => [el('a', { href: href({ trace, span }) }, el('code', shortId(trace))), time(start)];

/** @param {Details['exception']} exception */
const exceptionView = (exception) => [
  exception && el('p.value', [exception.type, exception.message].filter(Boolean).join(': ')),
  exception?.stackTrace ? el('pre.stack-trace', { tabindex: 0 }, exception.stackTrace) : el('p.soft', 'No stack trace was found in its newest example.'),
];

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const { error: id = '', service } = state;
  let q = '';
  const head = el('div.error-head');
  const chart = lineChart('Failures over time', perSecond, (from, to) => go({ q, ...between(from, to) }));
  const endpoints = pagedTable('error-endpoints', { Endpoint: '', Count: 'number', Share: 'number' }, ROWS, 'None in this window.');
  const releases = pagedTable('error-releases', { Release: '', Count: 'number', 'First seen': '', 'Last seen': '' }, ROWS, 'Its spans name no release.');
  const examples = pagedTable('examples', { Trace: '', Time: '' }, ROWS, 'None in this window.');
  const exception = el('div.exception');
  /** The exception is redrawn only if it changes, so that a selection and the scroll position survive a refresh. */
  let drawnException = '';
  /** @param {string} title @param {HTMLElement} body */
  const section = (title, body) => el('section', el('h2', title), body);
  const details = el(
    'div.overview',
    { hidden: true },
    head,
    el('section.card', el('h2', 'Failures'), chart.element),
    el('div.two', section('Affected endpoints', endpoints.element), section('Releases, over the retention', releases.element), section('Examples', examples.element)),
    section('Stack trace', exception),
  );
  const content = el('div.part', details);

  const alerts = keepLoaded(state, content, async (window) => {
    const answer = await loadGroup(id, window, { service });
    const { group } = answer;
    q = `{ ${group.filter} }`;
    context.title(messageOf(group));
    details.hidden = false;
    refresh(head, headOf(group));
    chart.show([{ name: 'Failed spans', points: ratesOf(answer, group.counts), class: 'failed' }], endsOf(answer, group.counts));
    const began = group.status === 'new' ? [{ ms: group.firstSeen * 1000, text: 'first seen' }] : [];
    chart.mark(group.regressedAt === undefined ? began : [{ ms: group.regressedAt * 1000, text: 'regressed' }]);
    endpoints.show(group.endpoints.map((endpoint) => () => endpointCells(group, endpoint)));
    releases.show(group.releases.some(({ release }) => release) ? group.releases.map((release) => () => releaseCells(release)) : []);
    examples.show(group.examples.map((example) => () => exampleCells(example)));
    if (drawnException !== JSON.stringify(group.exception)) replace(exception, exceptionView(group.exception));
    drawnException = JSON.stringify(group.exception);
    return answer.lack;
  });
  replace(root, alerts, content);
}
