/**
 * The service map with call counts, errors and latency: as a drawing, and as a table for keyboards and screen
 * readers. It accepts any filter: `?map=rootName = "POST /checkout"`.
 */

/** @import { Cause } from '../components/changes.js' */
/** @import { Call } from './layout.js' */
import { go, href, read, windowOf } from '../core/url_state.js';
import { changesLine, loadChanges } from '../components/changes.js';
import { queryInput } from '../components/query_input.js';
import { colourOf } from '../components/colour.js';
import { el, replace, svg, table } from '../core/dom.js';
import { count, counted, duration, percent } from '../core/format.js';
import { layout } from './layout.js';
import { queryMetrics, SERVICE } from '../core/metrics.js';
import { allowed, rangeNote } from '../core/time_range.js';
import { callCells, callColumns, ERRORS_BAD, hasWait, loadCalls, vertexLabel } from './calls.js';
import { attempt, partialNotice } from '../components/error_view.js';
import { serviceIs, withFilter } from '../core/traceql.js';

const WINDOW = '15m';
/** Only the busiest calls are drawn; more lines cannot be told apart. */
const CALLS_MAX = 60;

/** Pixels from column to column and from row to row, and of a service. */
const GAP = 56;
const HEIGHT = 44;
const [WIDTH, BOX] = [150, 28];

/** A filter without its braces. @param {string} text */
const bare = (text) =>
  text
    .trim()
    .replace(/^\{(.*)\}$/s, '$1')
    .trim();

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const filter = `{ ${bare(state.map ?? '')} }`;
  const query = queryInput('Filter, as in { rootName = "POST /checkout" }', (text) => go({ map: bare(text) }));
  query.set(state.map ? filter : '');
  const place = el('div');
  const said = el('p.soft');
  const notes = el('div.soft');
  context.title('Map');
  const window = windowOf(state, WINDOW);
  const changes = loadChanges(window, state.map ? filter : undefined);
  replace(root, el('div.tools', el('h1', 'Who calls whom'), query.element, said), changesLine(changes), notes, place);

  /** @type {Cause[]} */
  let causes = [];
  changes.then(
    (found) => {
      ({ causes } = found);
      if (isLoaded && causes.length > 0) draw();
    },
    () => {},
  );

  /** @type {Call[]} */
  let calls = [];
  let isLoaded = false;
  /** @type {Set<string>} */
  let roots = new Set();

  attempt(place, async () => {
    replace(place, el('p.absent', 'Counting the calls…'));
    const [loaded, first] = await Promise.all([
      loadCalls(filter, allowed(window)),
      queryMetrics(`{ nestedSetParent < 0 } | count_over_time() by (${SERVICE})`, allowed(window).params),
    ]);
    ({ calls } = loaded);
    roots = new Set(first.series.map(({ labels }) => labels[SERVICE]));
    replace(notes, rangeNote('Calls', window), partialNotice(...loaded.lacks));
    isLoaded = true;
    draw();
  });

  /** All services, or the chosen one with its neighbours. */
  function draw() {
    const { service: chosen } = read();
    const near = calls.filter(({ from, to }) => from === chosen || to === chosen);
    const wanted = near.length > 0 ? near : calls;
    const shown = wanted.filter((call, at) => at < CALLS_MAX || isOnWay(call, causes));
    const hidden = wanted.length - shown.length;
    const services = new Set(shown.flatMap(({ from, to }) => [from, to]));
    const text = `${counted([...services].filter((name) => !name.includes('\t')).length, 'service')}, ${counted(shown.length, 'call')}${hidden > 0 ? `; ${count(hidden)} less frequent ones are not shown` : ''}`;
    replace(said, text, near.length > 0 && el('a', { href: href({ map: state.map ?? '' }) }, ' Show all'));
    context.announce(text);
    /** The first click on a service shows its neighbours, the second its traces. @param {string} service */
    const link = (service) => {
      if (service !== chosen) return { map: state.map ?? '', service };
      return { q: service.includes('\t') ? shown.map(({ q }) => q).join(' || ') : withFilter(filter, serviceIs(service)) };
    };
    const rows = shown.map((call) => [vertexLabel(call.from), vertexLabel(call.to), ...callCells(call)]);
    const heads = { Caller: '', Called: '', ...callColumns(shown) };
    if (rows.length > 0)
      replace(
        place,
        drawing(shown, [...services], roots, causes, (service) => ({
          title: service === chosen ? `Traces of ${service}` : service,
          href: href(link(service)),
          'aria-current': service === chosen || null,
        })),
        table('calls', heads, rows),
      );
    else replace(place, el('div.absent', el('h1', 'No calls between services'), el('p', 'No call matches in this window.')));
  }

  return { update: () => isLoaded && draw() };
}

/** Whether a vertex is this service or peer. @param {string} vertex @param {string} [name] */
const isNamed = (vertex, name) => vertex.split('\t')[0] === name;

/** Whether a call lies between the users and a cause. @param {Call} call @param {Cause[]} causes */
const isOnWay = ({ from, to }, causes) => causes.some(({ path }) => path.some((name, at) => from === name && isNamed(to, path[at + 1])));

/**
 * @param {Call[]} calls
 * @param {string[]} services
 * @param {Set<string>} roots
 * @param {Cause[]} causes
 * @param {(service: string) => import('../core/dom.js').Props} link
 */
function drawing(calls, services, roots, causes, link) {
  const { places, rows, ways } = layout(calls, roots);
  const columns = Math.max(...Array.from(places.values(), ({ column }) => column)) + 1;
  const [width, height] = [columns * (WIDTH + GAP) - GAP, rows * HEIGHT];
  /** The left end and the middle of a place. @param {string} name */
  const at = (name) => {
    const { column, row } = places.get(name) ?? { column: 0, row: 0 };
    return [column * (WIDTH + GAP), row * HEIGHT];
  };
  const most = Math.max(...calls.map(({ calls }) => calls));
  const lines = calls.map((call, index) => {
    const [[from, top], ...others] = ways[index].map(at);
    // A forward call runs from a right edge to a left one, a back edge the other way; within a column, a line curves around the side.
    const side = Math.sign(others[0][0] - from);
    let [x, y] = [side < 0 ? from : from + WIDTH, top];
    let d = `M${x} ${y}`;
    for (const [left, middle] of others) {
      const end = side > 0 ? left : left + WIDTH;
      const bend = side === 0 ? GAP / 2 : (end - x) / 2;
      d += `H${x}C${x + bend} ${y} ${side === 0 ? end + bend : end - bend} ${middle} ${end} ${middle}`;
      [x, y] = [end + WIDTH, middle];
    }
    const text = `${call.from} → ${call.to}: ${count(call.calls)} calls, ${percent(call.errors)} errors, p95 ${duration(call.p95)}${hasWait(call) ? `, waited ${duration(call.wait ?? 0)}` : ''}`;
    return svg(
      `path.call.${side < 0 ? 'back' : ''}.${call.errors >= ERRORS_BAD ? 'failed' : ''}.${isOnWay(call, causes) ? 'affected' : ''}`,
      { d, 'stroke-width': Math.max(1.5, 10 * Math.sqrt(call.calls / most)) },
      svg('title', text),
    );
  });
  const nodes = services.map((name) => {
    const [x, y] = at(name);
    const [label, type = ''] = name.split('\t');
    const waits = calls.filter((call) => call.from === name && hasWait(call)).map(({ wait = 0 }) => wait);
    const isCause = causes.some(({ service }) => isNamed(name, service));
    return el(
      `a.service-node.${type && 'untraced'}.${isCause ? 'blamed' : ''}`,
      { ...link(name), style: { left: `${x}px`, top: `${y - BOX / 2}px`, '--service': type ? '' : colourOf(name) } },
      isCause && el('span.error', { title: 'A cause of the change' }, '! '),
      label || '(no name)',
      type && el('small', type, waits.length > 0 && ` · wait ${duration(Math.max(...waits))}`),
    );
  });
  return el(
    'div.graph-scroll',
    el(
      'div.graph',
      { style: { width: `${width}px` }, role: 'group', 'aria-label': 'Services; the table below says the same' },
      svg('svg', { width, height, 'aria-hidden': true }, lines),
      nodes,
    ),
  );
}
