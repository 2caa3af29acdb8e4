/** The page of a database, a queue or an external host: its charts, the services that use it, its statements or wait times, and its errors. */

/** @import { Counts, Only, Row } from '../core/counts.js' */
/** @import { Window } from '../core/url_state.js' */
/** @import { Call } from '../map/layout.js' */
import { colourOf } from '../components/colour.js';
import { nothingIn } from '../components/empty_state.js';
import { attempt, partialNotice } from '../components/error_view.js';
import { lineChart } from '../components/line_chart.js';
import { panel } from '../components/panel.js';
import { pagedTable } from '../components/tables.js';
import { endsOf, loadCounts, ratesOf, stepsIn } from '../core/counts.js';
import { el, replace } from '../core/dom.js';
import { perSecond } from '../core/format.js';
import { equals, escapeRegex, literal, serviceIs, withFilter } from '../core/traceql.js';
import { between, go, href, windowOf } from '../core/url_state.js';
import { byHealth, callCells, callColumns, callsIn, hasWait, vertexLabel } from '../map/calls.js';
import { serviceAt, toVertex } from '../map/vertex.js';
import { scanWaits, withWaits } from '../map/waits.js';
import { chartsPanel } from '../overview/charts.js';
import { errorsPanel } from '../overview/error_groups.js';
import { statementsPanel } from '../service/statements.js';

const CURVES_MAX = 8;
const ROWS = 10;
/** Naming the callers lets a scan skip the traces of other services. More would make the URL too long. */
const NAMED_MAX = 20;
const KINDS = new Map(Object.entries({ outside: 'External host', queue: 'Queue', database: 'Database' }));

/** The spans of all calls to one peer. Pure. @param {Row[]} rows */
export function peerFilter(rows) {
  const [{ type, peer, system }] = rows;
  const services = [...new Set(rows.map(({ service }) => serviceIs(service)))];
  const condition =
    {
      database: `span:peerType = "database" && ${equals('span:peer', [system, peer].filter(Boolean).join('://'))}`,
      host: `span:peerType = "host" && span:peer =~ ${literal(`${escapeRegex(peer)}(:\\d+)?`)}`,
    }[type] ?? `span:peerType =~ "produces|consumes" && ${equals('span:peer', peer)}`;
  return withFilter(services.length <= NAMED_MAX ? `{ ${services.join(' || ')} }` : '{ }', condition);
}

/** @param {string} title @param {Call[]} calls @param {'from' | 'to'} side */
function callsTable(title, calls, side) {
  const { element, show } = pagedTable('calls', {}, ROWS, 'None in this window.');
  /** @param {Call[]} shown */
  const draw = (shown) => show(byHealth(shown).map((call) => () => [vertexLabel(call[side]), ...callCells(call)]), { Service: '', ...callColumns(shown) });
  draw(calls);
  return { element: el('section', el('h2', title), element), draw };
}

/** The consumers of a queue. Their waits take a scan each, and come later. @param {Call[]} counted @param {Counts} counts @param {Window} window */
function consumersPanel(counted, counts, window) {
  const { element, draw } = callsTable('Consumers', counted, 'to');
  const services = [...new Set(counted.map(({ to }) => serviceAt(to).service))].slice(0, ROWS);
  const note = el('p.soft.range');
  return panel('', [element, note], async () => {
    const scans = await Promise.all(services.map((service) => scanWaits({ service }, window, counts)));
    if (scans.length === 0) return [];
    const seconds = new Map(scans.flatMap((scan) => [...scan.seconds]));
    const linked = scans.flatMap((scan) => scan.linked).filter(({ from }) => from === counted[0].from);
    const calls = withWaits(counted, { ...scans[0], seconds, linked });
    draw(calls);
    replace(note, !calls.some(hasWait) && 'Wait times need the producer as the parent of the consumer, or a span link to it.');
    return scans.flatMap(({ lacks }) => lacks);
  });
}

/** @param {Counts} counts @param {Row[]} rows @param {string} q */
function rateChart(counts, rows, q) {
  const chart = lineChart('Calls over time', perSecond, (from, to) => go({ q, ...between(from, to) }));
  const lines = rows.slice(0, CURVES_MAX).map(({ service, type, counts: points }) => ({
    name: ['produces', 'consumes'].includes(type) ? `${service} ${type}` : service,
    points: ratesOf(counts, points),
    colour: colourOf(service),
  }));
  chart.show(lines, endsOf(counts, rows[0].counts));
  return el('section.card', el('h2', 'Calls by service'), chart.element);
}

/**
 * The peers that an address may name, the likeliest first. A database without a name is shown under that of its system. Pure.
 * @param {string} peer @param {string} type @returns {Only[]}
 */
export function peersAt(peer, type) {
  if (type === 'queue') return [{ peer, type }];
  if (type === 'outside') return [{ peer, type: 'host' }];
  if (type !== 'database') return [{ peer, type: 'database', system: type }];
  return [
    { peer: '', type, system: peer },
    { peer, type, system: '' },
  ];
}

/** The first of these peers that has calls. @param {Only[]} candidates @param {Window} window */
async function findPeer(candidates, window) {
  for (const only of candidates) {
    const counts = await loadCounts('call', window, { ...only, steps: stepsIn(window) });
    if (counts.rows.length > 0 || counts.lack) return { only, counts };
  }
  return undefined;
}

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const { peer = '', type = '' } = state;
  const vertex = toVertex(peer, type);
  const whole = windowOf(state);
  /** @type {ReturnType<typeof chartsPanel> | undefined} */
  let charts;
  context.title(peer);
  attempt(root, async () => {
    const found = await findPeer(peersAt(peer, type), whole);
    const head = el('div.trace-head', el('h1', peer), el('span.soft', KINDS.get(type) ?? `Database (${type})`));
    if (!found?.counts.rows.length) return void replace(root, partialNotice(found?.counts.lack ?? ''), head, el('div.nothing', nothingIn(whole)));

    const { only, counts } = found;
    const q = peerFilter(counts.rows);
    head.append(el('a', { href: href({ q }) }, 'Show spans'), el('a', { href: href({ q, panel: 'breakdown', by: 'name' }) }, 'Group by'));
    const calls = callsIn(counts.rows, '{ }');
    const isQueue = only.type === 'queue';
    const callers = callsTable(isQueue ? 'Producers' : 'Callers', calls.filter(({ to }) => to === vertex), 'from');
    const consumers = isQueue ? consumersPanel(calls.filter(({ from }) => from === vertex), counts, whole) : undefined;
    // The durations of sending and of processing messages do not belong in one curve.
    charts = isQueue ? undefined : chartsPanel('call', only, async () => ({ counts, requests: { curves: 'all', filter: q } }));
    const statements = only.type === 'database' ? statementsPanel({ peer: only.peer, system: only.system }, () => whole) : undefined;
    const errors = errorsPanel('Errors', only, async () => whole);
    const notices = el('div.notices');
    const content = el(
      'div.overview',
      { 'aria-busy': true },
      head,
      charts?.element,
      (isQueue || counts.rows.length > 1) && rateChart(counts, counts.rows, q),
      el('div.two.neighbours', callers.element, consumers?.element),
      statements?.element,
      errors.element,
    );
    replace(root, notices, content);
    const panels = [charts, consumers, statements, errors].filter((one) => one !== undefined);
    for (const one of panels) one.onLoad = () => replace(notices, partialNotice(counts.lack, ...panels.flatMap(({ lacks }) => lacks)));
    await Promise.all(panels.map(({ load }) => load()));
    content.ariaBusy = 'false';
  });
  return { update: () => charts?.update() };
}
