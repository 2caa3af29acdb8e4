/**
 * Which service calls which, how often, how slow and how often in vain: as a drawing, and as a table for keys and screen
 * readers. Of any filter: `?map=rootName = "POST /checkout"`.
 */

/** @import { Call } from './layout.js' */
import { go, href, read, windowOf } from '../core/url_state.js';
import { queryInput } from '../components/query_input.js';
import { colourOf, serviceLabel } from '../components/colour.js';
import { el, replace, svg, table } from '../core/dom.js';
import { count, counted, duration, percent } from '../core/format.js';
import { layout } from './layout.js';
import { keyOf, queryMetrics, valuesBy } from '../core/metrics.js';
import { attempt } from '../components/error_view.js';
import { serviceIs, withFilter } from '../core/traceql.js';

const WINDOW = '15m';
/** The busiest are drawn; more lines cannot be told apart. */
const CALLS_MAX = 60;
/** A call with this part of errors or more is red. */
const ERRORS_BAD = 0.05;
const CALLER = 'parent.resource.service.name';
const CALLED = 'resource.service.name';

/** Pixels from column to column and from row to row, and of a service. */
const GAP = 90;
const HEIGHT = 44;
const [WIDTH, BOX] = [150, 28];

/** What is between the braces. @param {string} text */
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
  context.title('Map');
  replace(root, el('div.tools', el('h1', 'Who calls whom'), query.element, said), place);

  /** @type {Call[]} */
  let calls = [];
  let isLoaded = false;
  let hidden = 0;
  /** @type {Set<string>} */
  let roots = new Set();

  attempt(place, async () => {
    replace(place, el('p.absent', 'Counting the calls…'));
    const { params } = windowOf(state, WINDOW);
    const between = withFilter(filter, `${CALLER} != ${CALLED}`);
    const by = `by (${CALLER}, ${CALLED})`;
    const [all, failed, slow, first] = await Promise.all(
      [
        `${between} | count_over_time() ${by}`,
        `${withFilter(between, 'status = error')} | count_over_time() ${by}`,
        `${between} | quantile_over_time(duration, .95) ${by}`,
        `{ nestedSetParent < 0 } | count_over_time() by (${CALLED})`,
      ].map(async (q) => (await queryMetrics(q, params)).series),
    );
    const key = keyOf(CALLER, CALLED);
    const [errors, p95] = [valuesBy(failed, key), valuesBy(slow, key)];
    const busiest = all
      .toSorted((a, b) => (b.value ?? 0) - (a.value ?? 0))
      .map((one) => ({
        from: one.labels[CALLER],
        to: one.labels[CALLED],
        calls: one.value ?? 0,
        errors: (errors.get(key(one)) ?? 0) / (one.value || 1),
        p95: (p95.get(key(one)) ?? NaN) * 1e9,
      }));
    calls = busiest.slice(0, CALLS_MAX);
    hidden = busiest.length - calls.length;
    roots = new Set(first.map(({ labels }) => labels[CALLED]));
    isLoaded = true;
    draw();
  });

  /** All services, or the chosen one with its neighbours. */
  function draw() {
    const { service: chosen } = read();
    const near = calls.filter(({ from, to }) => from === chosen || to === chosen);
    const shown = near.length > 0 ? near : calls;
    const services = new Set(shown.flatMap(({ from, to }) => [from, to]));
    const text = `${counted(services.size, 'service')}, ${counted(shown.length, 'call')}${hidden > 0 ? `; ${count(hidden)} less frequent ones are not shown` : ''}`;
    replace(said, text, near.length > 0 && el('a', { href: href({ map: state.map ?? '' }) }, ' Show all'));
    context.announce(text);
    /** First to its neighbours, then to its traces. @param {string} service */
    const link = (service) => (service === chosen ? { q: withFilter(filter, serviceIs(service)) } : { map: state.map ?? '', service });
    const rows = shown.map(({ from, to, calls, errors, p95 }) => [
      serviceLabel(from),
      serviceLabel(to),
      el(
        'a',
        { href: href({ q: withFilter(filter, `${serviceIs(from, CALLER)} && ${serviceIs(to)}`) }), title: 'Their traces' },
        count(calls),
      ),
      el(`span.${errors >= ERRORS_BAD ? 'error' : ''}`, errors > 0 ? percent(errors) : '–'),
      duration(p95),
    ]);
    const heads = { Caller: '', Called: '', Calls: 'number', Errors: 'number', p95: 'number' };
    if (rows.length > 0)
      replace(
        place,
        drawing(shown, [...services], roots, (service) => ({
          title: service === chosen ? `Traces of ${service}` : service,
          href: href(link(service)),
          'aria-current': service === chosen || null,
        })),
        table('calls', heads, rows),
      );
    else replace(place, el('div.absent', el('h1', 'No calls between services'), el('p', 'None matches in this window of time.')));
  }

  return { update: () => isLoaded && draw() };
}

/**
 * @param {Call[]} calls
 * @param {string[]} services
 * @param {Set<string>} roots
 * @param {(service: string) => import('../core/dom.js').Props} link
 */
function drawing(calls, services, roots, link) {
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
    // Forwards from right to left edges, back from left to right ones, and within a column around its side.
    const side = Math.sign(others[0][0] - from);
    let [x, y] = [side < 0 ? from : from + WIDTH, top];
    let d = `M${x} ${y}`;
    for (const [left, middle] of others) {
      const end = side > 0 ? left : left + WIDTH;
      const bend = side === 0 ? GAP / 2 : (end - x) / 2;
      d += `H${x}C${x + bend} ${y} ${side === 0 ? end + bend : end - bend} ${middle} ${end} ${middle}`;
      [x, y] = [end + WIDTH, middle];
    }
    const text = `${call.from} → ${call.to}: ${count(call.calls)} calls, ${percent(call.errors)} errors, p95 ${duration(call.p95)}`;
    return svg(
      `path.call.${side < 0 ? 'back' : ''}.${call.errors >= ERRORS_BAD ? 'failed' : ''}`,
      { d, 'stroke-width': Math.max(1.5, 10 * Math.sqrt(call.calls / most)) },
      svg('title', text),
    );
  });
  const nodes = services.map((name) => {
    const [x, y] = at(name);
    return el(
      'a.service-node',
      { ...link(name), style: { left: `${x}px`, top: `${y - BOX / 2}px`, '--service': colourOf(name) } },
      name || '(no name)',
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
