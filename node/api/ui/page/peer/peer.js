/** The page of a database, a queue or an external host: its charts, the services that use it, its statements or wait times, and its errors. */

/** @import { Counts } from '../core/counts.js' */
/** @import { Only } from '../core/scope.js' */
/** @import { Call } from '../map/layout.js' */
import { lineColours } from '../components/colour.js';
import { nothingIn } from '../components/empty_state.js';
import { lineChart } from '../components/line_chart.js';
import { panel } from '../components/panel.js';
import { COSTLY_MS, keepLoaded, refreshMsOf } from '../components/refresh.js';
import { pagedTable } from '../components/tables.js';
import { endsOf, loadCounts, ratesOf, spansOf, stepsIn } from '../core/counts.js';
import { el, replace } from '../core/dom.js';
import { perSecond } from '../core/format.js';
import { shortIds } from '../core/requests.js';
import { Scope } from '../core/scope.js';
import { between, go } from '../core/url_state.js';
import { byHealth, callCells, callColumns, callOf, callsIn, endLabel, hasWait } from '../map/calls.js';
import { serviceAt, toVertex } from '../map/vertex.js';
import { scanWaits, withWaits } from '../map/waits.js';
import { chartsPanel } from '../overview/charts.js';
import { errorsPanel } from '../overview/error_groups.js';
import { PanelGroup } from '../overview/schedule.js';
import { statementsPanel } from '../service/statements.js';

const CURVES_MAX = 8;
const ROWS = 10;
const KINDS = new Map(Object.entries({ outside: 'External host', queue: 'Queue', database: 'Database' }));

/** @param {string} title @param {'from' | 'to'} side */
function callsTable(title, side) {
  const { element, show } = pagedTable('calls', {}, ROWS, 'None in this window.');
  /** @param {Call[]} calls */
  const draw = (calls) => show(byHealth(calls).map((call) => () => [endLabel(call.scope, call, side), ...callCells(call)]), { Service: '', ...callColumns(calls) });
  return { element: el('section', el('h2', title), element), draw };
}

/** The consumers of a queue. Their waits take a scan each, and come later. @param {string} queue Its vertex @param {() => Counts} countsNow */
function consumersPanel(queue, countsNow) {
  const table = callsTable('Consumers', 'to');
  const note = el('p.soft.range');
  /** @type {import('../map/waits.js').Waits | undefined} */
  let waits;
  const counted = () => callsIn(countsNow(), '{ }').filter(({ from }) => from === queue);
  const draw = () => table.draw(withWaits(counted(), waits));
  const scanning = panel('', [table.element, note], async () => {
    const services = [...new Set(counted().map(({ to }) => serviceAt(to).service))];
    const scans = await Promise.all(services.slice(0, ROWS).map((service) => scanWaits({ service }, countsNow())));
    if (scans.length === 0) return [];
    const linked = scans.flatMap((scan) => scan.linked).filter(({ from }) => from === queue);
    waits = { ...scans[0], seconds: new Map(scans.flatMap((scan) => [...scan.seconds])), linked };
    draw();
    const isKnown = withWaits(counted(), waits).some(hasWait);
    replace(note, isKnown ? services.length > ROWS && `Waits are those of the ${ROWS} busiest.` : 'Wait times need the producer as the parent of the consumer, or a span link to it.');
    return scans.flatMap(({ lacks }) => lacks);
  });
  return Object.assign(scanning, { draw });
}

/** @param {Scope} scope */
function rateChart(scope) {
  const filters = new Map();
  const chart = lineChart('Calls over time', perSecond, (from, to, _, line) => line && go(scope.searchOf(filters.get(line.name), between(from, to))));
  const title = el('h2');
  const element = el('section.card', title, chart.element);
  /** @param {Counts} counts */
  function show(counts) {
    const idOf = shortIds(counts.rows);
    const drawn = counts.rows.slice(0, CURVES_MAX);
    const colours = lineColours(drawn.map(({ service }) => service));
    const lines = drawn.map((row, at) => {
      const name = [row.service, idOf(row).namespace, ['produces', 'consumes'].includes(row.type) && row.type].filter(Boolean).join(' ');
      filters.set(name, callOf(row, '{ }').q);
      return { name, points: ratesOf(counts, row.counts), colour: colours[at] };
    });
    replace(title, 'Calls by service', counts.rows.length > CURVES_MAX && `, the ${CURVES_MAX} busiest of ${counts.rows.length}`);
    chart.show(lines, endsOf(counts, counts.rows[0]?.counts ?? []));
  }
  return { element, show };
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

/** The counts of the first of these peers that has calls, or of the last. @param {Scope[]} candidates @returns {Promise<{ scope: Scope, counts: Counts }>} */
async function findPeer([scope, ...others]) {
  const counts = await loadCounts('call', scope, { steps: stepsIn(scope.window) });
  const mayLackRows = counts.codes.some((code) => code !== 'provisional');
  return counts.rows.length > 0 || mayLackRows || others.length === 0 ? { scope, counts } : findPeer(others);
}

/** The parts of the page, and the function that fills them. @param {Scope} scope @param {string} vertex @param {Counts} counts The first ones */
function peerView(scope, vertex, counts) {
  const { type, peer, system } = scope.only;
  const isQueue = type === 'queue';
  const links = el('span.links');
  const callers = callsTable(isQueue ? 'Producers' : 'Callers', 'from');
  const consumers = isQueue ? consumersPanel(vertex, () => counts) : undefined;
  // The durations of sending and of processing messages do not belong in one curve.
  const charts = isQueue ? undefined : chartsPanel('call', scope, async () => ({ counts }));
  const rates = rateChart(scope);
  const statements = type === 'database' ? statementsPanel(async () => new Scope(scope.state, { peer, system })) : undefined;
  const errors = errorsPanel('Errors', async () => scope);
  const panels = [charts, statements, errors].filter((one) => one !== undefined);
  const scans = new PanelGroup(consumers ? [consumers] : [], () => refreshMsOf(scope.window, COSTLY_MS));

  /** Returns why the parts are partial. @param {Counts} latest */
  async function show(latest) {
    counts = latest;
    const q = counts.all ? spansOf(counts.all) : '{ }';
    replace(links, el('a', { href: scope.searchLink(q) }, 'Show spans'), el('a', { href: scope.searchLink(q, { panel: 'breakdown', by: 'name' }) }, 'Group by'));
    rates.element.hidden = !isQueue && counts.rows.length < 2;
    rates.show(counts);
    callers.draw(callsIn(counts, '{ }').filter(({ to }) => to === vertex));
    consumers?.draw();
    await Promise.all([...panels.map(({ load }) => load()), scans.loadDue()]);
    return [...panels, ...scans.panels].flatMap(({ lacks }) => lacks);
  }
  const parts = [charts?.element, rates.element, el('div.two.neighbours', callers.element, consumers?.element), statements?.element, errors.element];
  return { links, parts, charts, show };
}

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const { peer = '', type = '' } = state;
  const candidates = peersAt(peer, type).map((only) => new Scope(state, only));
  const title = [el('h1', peer), el('span.soft', KINDS.get(type) ?? `Database (${type})`)];
  const note = el('p.soft.range');
  const content = el('div.overview');
  /** @type {ReturnType<typeof peerView> | undefined} */
  let view;
  context.title(peer);
  const alerts = keepLoaded(candidates[0], content, async () => {
    const { scope, counts } = await findPeer(candidates);
    replace(note, counts.scope.note || null);
    if (counts.rows.length === 0) {
      view = undefined;
      replace(content, el('div.trace-head', title), el('div.nothing', nothingIn(scope.window)));
      return [counts.lack];
    }
    if (!view) {
      view = peerView(scope, toVertex(peer, type), counts);
      replace(content, el('div.trace-head', title, view.links), view.parts);
    }
    return [counts.lack, ...(await view.show(counts))];
  });
  replace(root, alerts, note, content);
  return { update: () => view?.charts?.update() };
}
