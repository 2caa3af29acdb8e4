/** Two versions of a service: the node's verdict, each finding with an example request of both, and a table of operations. */

/** @import { Comparison, Finding, Totals } from '../core/comparison.js' */
import { colourOf, namespaceName, serviceLabel } from '../components/colour.js';
import { attempt, partialNotice } from '../components/error_view.js';
import { indented } from '../components/virtual_list.js';
import { fetchTrace } from '../core/api_client.js';
import { inMillis, outOf } from '../core/comparison.js';
import { loadCounts } from '../core/counts.js';
import { el, replace, table } from '../core/dom.js';
import { environmentName, NO_ENVIRONMENT } from '../core/environment.js';
import { clock, count, counted, duration, percent, short } from '../core/format.js';
import { maxOf } from '../core/lists.js';
import { Scope } from '../core/scope.js';
import { rangeNote } from '../core/time_range.js';
import { go, href, read } from '../core/url_state.js';
import { toTrace } from '../trace/spans.js';
import { toRows } from '../trace/tree.js';
import { rowId } from '../trace/view_state.js';
import { compareVersions } from './compared.js';

const SIDES = /** @type {const} */ (['old', 'new']);
/** Spans drawn of an example request. */
const SPANS_MAX = 24;
/** @type {[head: string, field: keyof Totals, format: (value: number) => string][]} */
const COLUMNS = [
  ['Requests', 'requests', count],
  ['Errors', 'errors', percent],
  ['p50', 'p50', inMillis],
  ['p95', 'p95', inMillis],
  ['Calls each', 'calls', short],
];

/** A name may run in several namespaces and environments, each of which has releases of its own. @param {Scope} scope */
async function deploymentsOf(scope) {
  const { rows, environments } = await loadCounts('service', scope);
  const names = scope.state.env ? [] : environments.map((name) => name || NO_ENVIRONMENT).sort((a, b) => Number(a === NO_ENVIRONMENT) - Number(b === NO_ENVIRONMENT));
  const places = names.length > 1 ? names.map((env) => scope.narrowed({}, { env })) : [scope];
  const listed = await Promise.all(places.map(async (place) => ({ place, own: place === scope ? rows : (await loadCounts('service', place)).rows })));
  const all = listed.flatMap(({ place, own }) => own.map(({ namespace }) => (rows.length > 1 ? place.narrowed({ namespace }) : place)));
  return all.length > 0 ? all : [scope];
}

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const { versions: service = '', namespace } = state;
  context.title(`Versions of ${service}`);
  attempt(root, async () => {
    replace(root, el('p.absent', 'Comparing the versions…'));
    const sections = [];
    for (const scope of await deploymentsOf(new Scope(state, { service, namespace }))) {
      const compared = await compareVersions(scope, state);
      sections.push(el('section.verdict-of', comparisonView(scope, compared)));
      replace(root, sections);
      context.announce(`${compared.answer.result.verdict}: ${compared.answer.result.message}`);
    }
  });
}

/** This screen for one deployment, with other choices. @param {Scope} scope @param {import('../core/url_state.js').Changes} changes */
const choosing = (scope, changes) => scope.addressOf({ ...read(), namespace: scope.id.namespace, env: scope.state.env, ...changes });

/** @param {Scope} scope @param {Awaited<ReturnType<typeof compareVersions>>} compared */
function comparisonView(scope, { answer, rollout, rollouts, swapped }) {
  const { result, findings, operations, minutes } = answer;
  const { service, namespace } = scope.id;
  const { ago } = read();
  const { env } = scope.state;
  const sides = swapped ?? { old: read().old, new: read().new };
  const deployment = [namespace !== undefined && namespaceName(namespace), env && environmentName(env)].filter(Boolean).join(' ');
  const otherBaseline = el('a', { href: href(choosing(scope, { ago: ago ? null : '1d' })) }, ago ? 'Compare with the old pods' : 'Compare with the day before (ago=1d)');
  return [
    el(
      'div.trace-head',
      el('h1', el('a', { href: scope.link(scope.id) }, serviceLabel(service, deployment || undefined))),
      el(`b.verdict.${{ fail: 'error', inconclusive: 'warning' }[result.verdict] ?? ''}`, result.verdict.toUpperCase()),
      answer.old && answer.new && el('span', `${answer.new} against ${answer.old}, after ${counted(minutes, 'minute')}`),
      answer.versions.length > 1 && [chooser(scope, 'old', sides, answer, []), chooser(scope, 'new', sides, answer, rollouts)],
    ),
    swapped && el('p.partial', `The sides were swapped: ${answer.old || swapped.old} is the oldest release, so it is the old side here. The verdict is about ${answer.new || 'its successor'}.`),
    result.message !== findings[0]?.message && el('p', result.message),
    (ago || /\bago\b/.test(result.message)) && el('p', otherBaseline),
    el(
      'p.soft.range',
      rollout ? `Compared at the rollout of ${rollout.release}, ${clock(rollout.start * 1000)}. ` : rangeNote('Versions', scope.window) || null,
      answer.sampled && 'A sample of the requests was compared. ',
      answer.requests.old > 0 && !answer.together && 'The versions did not run side by side: an outage would look like the release.',
    ),
    partialNotice(...answer.missing),
    el('ul.findings', findings.map((finding, at) => item(finding, answer, at === 0))),
    operations.length > 0 && [el('h2', 'Operations, old → new'), operationsTable(answer)],
  ];
}

/**
 * @param {Scope} scope @param {'old' | 'new'} side @param {{ old?: string, new?: string }} sides Those that were compared
 * @param {Comparison} comparison @param {{ release: string }[]} rollouts Those of other times are offered too
 */
function chooser(scope, side, sides, { versions }, rollouts) {
  const chosen = sides[side] ?? '';
  const releases = [...rollouts.map(({ release }) => release), chosen];
  const others = new Set(releases.filter((release) => release && versions.every(({ id, name }) => name !== release && id !== release)));
  /** @type {HTMLSelectElement} */
  const select = el(
    'select',
    { onchange: () => go(choosing(scope, { ...sides, [side]: select.value || null })) },
    el('option', { value: '' }, side === 'new' ? 'the newest' : 'all others'),
    versions.map(({ id, name, pods }) =>
      el('option', { value: id, selected: [id, name].includes(chosen) }, `${name}, ${counted(pods, 'pod')}`),
    ),
    Array.from(others, (value) => el('option', { value, selected: value === chosen }, value)),
  );
  return el('label', `${side} `, select);
}

/** The examples are loaded when the finding is unfolded. @param {Finding} finding @param {Comparison} names @param {boolean} open */
function item(finding, names, open) {
  const { message, fails, requests, traces } = finding;
  const place = el('div.two');
  const ontoggle = () => place.firstChild ?? attempt(place, async () => replace(place, await examples(finding, names)));
  const counts = ` ${outOf(requests.new)} requests affected (baseline: ${outOf(requests.old)})${fails ? '' : '; does not fail the rollout'}`;
  return el(
    'li',
    el(
      'details',
      { open, ontoggle },
      el('summary', el(`b.${fails ? 'error' : ''}`, message), el('span.soft', counts)),
      place,
      traces.new && traces.old && el('a', { href: href({ trace: traces.new, with: traces.old }) }, 'Compare both traces span by span'),
    ),
  );
}

/** The rows of a trace's earliest request to the finding's operation. @param {string | null} id @param {Finding} finding */
async function requestRows(id, { service, operation }) {
  const answer = id ? await fetchTrace(id) : {};
  const rows = toRows(toTrace(answer.trace ?? {}).spans, { isPlain: true });
  const requests = rows.filter(({ span }) => span.service === service && span.name === operation);
  const first = requests.sort((a, b) => a.span.start - b.span.start)[0] ?? rows[0];
  return first ? rows.slice(first.at, first.at + first.size) : [];
}

/** Two waterfalls on one time scale. @param {Finding} finding @param {Comparison} names */
async function examples(finding, names) {
  const requests = await Promise.all(SIDES.map((side) => requestRows(finding.traces[side], finding)));
  const length = maxOf(requests.map((rows) => rows[0]?.span.duration || 1));
  /** @param {number} ns */
  const part = (ns) => `${(100 * ns) / length}%`;
  return SIDES.map((side, at) => {
    const rows = requests[at];
    const lines = rows.slice(0, SPANS_MAX).map((row) => {
      const { name, service, start, end, isFailed } = row.span;
      const background = isFailed ? 'var(--error)' : colourOf(service);
      return el(
        `a.example-row.${isFailed ? 'failed' : ''}.${name === finding.what ? 'has-text' : ''}`,
        { href: href({ trace: finding.traces[side], span: rowId(row) }), title: service },
        indented(row.depth - rows[0].depth, el('span.name', name)),
        el('span.number', duration(end - start)),
        el('span', el('span.bar', { style: { 'margin-left': part(start - rows[0].span.start), width: part(end - start), background } })),
      );
    });
    return el(
      'section',
      el('h2', `${names[side]} (${side})`),
      lines.length > 0 ? lines : el('p.soft', 'No example trace is stored.'),
      rows.length > SPANS_MAX && el('p.soft', `${counted(rows.length - SPANS_MAX, 'more span')}`),
    );
  });
}

/** Says that an operation fails the rollout, or why it was not compared. @param {Comparison['operations'][0]} one @param {Finding[]} findings */
function operationNote(one, findings) {
  const failing = findings.find(({ fails, operation, caller }) => fails && operation === one.operation && (!caller || caller === one.caller));
  if (failing && one.new) return el('span.badge.error', { title: failing.message }, 'Fails the rollout');
  return !one.compared && el('span.soft', one.old && one.new ? ' (too few to compare)' : ` (only ${one.old ? 'old' : 'new'})`);
}

/** @param {Comparison} comparison */
function operationsTable({ operations, findings }) {
  const rows = operations.map((one) => [
    [one.operation, operationNote(one, findings)],
    one.caller || '–',
    ...COLUMNS.map(([, field, format]) => [one.old, one.new].map((side) => (side ? format(side[field]) : '–')).join(' → ')),
  ]);
  // Both sides are weighted by the old traffic, so that a different mix of requests does not look like a change.
  const common = operations.filter((one) => one.old && one.new);
  const weight = common.reduce((sum, { share }) => sum + share, 0);
  const totals = COLUMNS.map(([, field, format]) =>
    field === 'errors' || field === 'calls'
      ? SIDES.map((side) => format(common.reduce((sum, one) => sum + one.share * (one[side]?.[field] ?? 0), 0) / weight)).join(' → ')
      : '',
  );
  if (common.length > 1 && weight > 0) rows.push([[el('b', 'All, weighted by the old traffic')], '', ...totals]);
  return table('services', { Operation: '', Caller: '', ...Object.fromEntries(COLUMNS.map(([head]) => [head, 'number'])) }, rows);
}
