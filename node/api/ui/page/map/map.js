/**
 * The service map with call counts, errors and latency: as a drawing, and as a table for keyboards and screen
 * readers. It accepts any filter: `?map=rootName = "POST /checkout"`.
 *
 * Many services are shown by namespace. The calls are counted once, and choosing a namespace or a service only redraws them.
 */

/** @import { Cause } from '../core/incidents.js' */
/** @import { Call } from './layout.js' */
import { go, href, read } from '../core/url_state.js';
import { changesPanel } from '../components/changes.js';
import { nearest } from '../components/empty_state.js';
import { queryInput } from '../components/query_input.js';
import { colourOf, namespaceName } from '../components/colour.js';
import { loadCounts } from '../core/counts.js';
import { el, replace, svg } from '../core/dom.js';
import { count, counted, duration, percent } from '../core/format.js';
import { Scope } from '../core/scope.js';
import { layout } from './layout.js';
import { collapsed, namespaceCards } from './namespaces.js';
import { COSTLY_MS, keepLoaded } from '../components/refresh.js';
import { pagedTable } from '../components/tables.js';
import { ERRORS_BAD, inService, shortIds } from '../core/requests.js';
import { allowed, rangeNote } from '../core/time_range.js';
import { byHealth, callCells, callColumns, callsIn, endLabel, hasWait, servicesIn, vertexLabel } from './calls.js';
import { errorView } from '../components/error_view.js';
import { maxOf } from '../core/lists.js';
import { withFilter } from '../core/traceql.js';
import { isAt, partsOf, serviceAt, vertexOf } from './vertex.js';
import { WaitScanner, withWaits } from './waits.js';

/** Only the unhealthy and the busiest calls are drawn; more lines cannot be told apart. A part of a large map fans out more. */
const [CALLS_MAX, PART_CALLS_MAX] = [60, 30];
/** More services are shown by namespace, and more namespaces without the lines between them. */
const [SERVICES_MAX, NAMESPACES_MAX] = [30, 10];
const ROWS = 30;

/** Pixels between columns and of a service's width, which grow with the room; from row to row; and of a service's height. */
const [GAP_MIN, GAP_MAX, WIDTH_MIN, WIDTH_MAX] = [56, 260, 150, 210];
const [HEIGHT, BOX] = [40, 28];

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
  const notes = el('div.soft.range');
  context.title('Map');
  const scope = new Scope(state);
  /** @type {Cause[]} */
  let causes = [];
  const changes = changesPanel(scope, {
    spans: state.map ? filter : undefined,
    isBrief: true,
    onCauses(found) {
      causes = found;
      draw();
    },
  });
  const only = state.map ? { q: filter } : {};
  const scanner = new WaitScanner(only, draw);
  const whole = { map: state.map ?? '' };
  const names = el('datalist', { id: 'services' });
  /** @type {HTMLInputElement} */
  const find = el('input', {
    list: 'services',
    'aria-label': 'Around a service',
    placeholder: 'Around a service',
    onchange: () => go({ ...whole, ...vertexNamed(find.value.trim()) }),
  });
  const list = pagedTable('calls', {}, ROWS, '');
  const body = el('div.part', said, scanner.element, place, list.element);

  /** @type {Call[]} */
  let calls = [];
  /** @type {Map<string, import('./namespaces.js').Service>} */
  let services = new Map();
  let isLoaded = false;
  /** Leads from an empty map to the time of the newest call. */
  const newestCall = el('p');

  async function load() {
    changes.load();
    // A filter needs a scan.
    const asked = state.map ? scope.during(allowed(scope.window)) : scope;
    /** @type {import('../core/counts.js').Row[]} */
    let served = [];
    /** @param {import('../core/requests.js').ServiceId[]} calling */
    function nameServices(calling) {
      const idOf = shortIds([...served, ...calling]);
      const all = served.map((row) => ({ name: vertexOf(idOf(row)), namespace: row.namespace, requests: Math.round(row.count), failed: row.failed }));
      services = new Map(all.map((service) => [service.name, service]));
      draw();
    }
    const counting = loadCounts('service', asked, only).then(({ rows, lack }) => {
      served = rows;
      if (!isLoaded) nameServices([]);
      return lack;
    });
    const [servicesLack, byCall] = await Promise.all([counting, loadCounts('call', asked, only)]);
    calls = callsIn(byCall, only.q ?? '{ }', served);
    replace(names, [...new Set(vertices().map((vertex) => partsOf(vertex)[0]))].sort().map((value) => el('option', { value })));
    nameServices(servicesIn(byCall.rows));
    replace(notes, (state.map ? rangeNote('Calls', scope.window) : '') + byCall.scope.note || null);
    await scanner.update(byCall);
    const link = byCall.rows.length === 0 && (await nearest(withFilter(filter, 'span:peerType != nil')));
    replace(newestCall, link && ['The newest call is from ', link]);
    isLoaded = true;
    draw();
    return [servicesLack, byCall.lack];
  }

  const vertices = () => [...services.keys(), ...calls.flatMap(({ from, to }) => [from, to])];

  /** The address of a service, or else of a database, queue or host of that name. @param {string} name */
  function vertexNamed(name) {
    const named = vertices().filter((vertex) => isNamed(vertex, name));
    return { service: (named.every((vertex) => partsOf(vertex)[1]) && named[0]) || name || null };
  }

  /** The first click on a service shows its neighbours, the second its traces. @param {string} vertex */
  function linkOf(vertex) {
    const [name, type] = partsOf(vertex);
    if (type === 'namespace') return { title: namespaceName(name), href: href({ ...whole, namespace: name }) };
    const { service, namespace } = read();
    if (service === undefined || !isAt(vertex, { service, namespace })) return { title: vertex, href: href({ ...whole, ...serviceAt(vertex) }) };
    if (type) return { title: `Details of ${name}`, href: scope.link({ peer: name, type }), 'aria-current': true };
    const q = withFilter(filter, inService(serviceAt(vertex)));
    return { title: `Traces of ${vertex}`, href: scope.searchLink(q), 'aria-current': true };
  }

  /** The inputs of the drawing, which is kept while they stay the same. */
  let drawn = '';
  let announced = '';

  /** All services, all namespaces, one namespace, or one service with its neighbours. */
  function draw() {
    const { namespace } = read();
    const chosen = read().service && (vertexNamed(read().service ?? '').service ?? undefined);
    const isWhole = (chosen ?? namespace) === undefined;
    /** @param {string} vertex */
    const isInside = (vertex) => isWhole || (chosen === undefined ? services.get(vertex)?.namespace === namespace : isAt(vertex, { service: chosen, namespace }));
    const own = [...services.values()].filter(({ name }) => isInside(name));
    /** @param {Call[]} some */
    const ranked = (some) => byHealth(some, (call) => isOnWay(call, causes));
    const wanted = ranked(withWaits(calls, scanner.waits).filter(({ from, to }) => isInside(from) || isInside(to)));
    const hasCards = chosen === undefined && (!isWhole || own.length > SERVICES_MAX);
    const namespaces = new Set(own.map((one) => one.namespace)).size;
    const lines =
      !hasCards || (isWhole && namespaces === 1)
        ? wanted
        : namespaces > NAMESPACES_MAX
          ? []
          : ranked(collapsed(wanted, services, namespace));
    const shown = lines.slice(0, isWhole ? CALLS_MAX : PART_CALLS_MAX);

    const counts = [
      chosen === undefined && counted(own.length, 'service'),
      isLoaded ? counted(wanted.length, 'call') : 'counting the calls…',
    ];
    const text =
      counts.filter(Boolean).join(', ') + (lines.length > shown.length ? `; the ${shown.length} unhealthiest and busiest are drawn` : '');
    const around = chosen !== undefined && own.length === 1 && own[0].namespace;
    replace(
      said,
      !isWhole && [el('a', { href: href(whole) }, 'All services'), ' › '],
      around && [el('a', { href: href({ ...whole, namespace: around }) }, around), ' › '],
      !isWhole && [chosen === undefined ? namespaceName(namespace ?? '') : vertexLabel(scope, chosen.includes('\t') && own.length === 0 ? chosen : vertexOf({ service: chosen, namespace })), ': '],
      isLoaded || services.size > 0 ? text : 'Counting the calls…',
      chosen && own.length > 0 && [' · ', el('a', { href: scope.link({ service: chosen, namespace }) }, 'Its page')],
    );
    if (isLoaded && text !== announced) context.announce((announced = text));
    const isEmpty = isLoaded && wanted.length === 0;
    const inputs = JSON.stringify([chosen, namespace, own, wanted.map((call) => [call.calls, call.wait]), causes.length, isEmpty]);
    const rows = wanted.map((call) => () => [endLabel(scope, call, 'from'), endLabel(scope, call, 'to'), ...callCells(call)]);
    list.show(rows, { Caller: '', Called: '', ...callColumns(wanted) });
    if (inputs === drawn) return;
    drawn = inputs;
    const blamed = causes.map(({ service }) => service);
    replace(
      place,
      hasCards && namespaceCards(own, blamed, whole, isWhole),
      shown.length > 0 && drawing(shown, services, causes, place.clientWidth - GAP_MIN, linkOf),
      isEmpty && el('div.absent', el('h1', 'No calls between services'), el('p', isWhole || own.length > 0 ? 'No call matches in this window.' : 'Nothing of this name has spans or calls in this window.'), newestCall),
    );
  }

  function update() {
    find.value = partsOf(read().service ?? '')[0];
    draw();
  }

  const alerts = keepLoaded(scope, body, load, {
    leastMs: state.map ? COSTLY_MS : undefined,
    explain(error, again) {
      // The filter is at fault, so there is nothing to wait for.
      body.hidden = changes.element.hidden = /** @type {{ status?: number }} */ (error).status === 400;
      return errorView(error, again);
    },
  });
  replace(root, el('div.tools', el('h1', 'Service map'), query.element, find, names), alerts, changes.element, notes, body);
  update();
  return {
    update() {
      update();
      root.scrollIntoView();
    },
  };
}

/** Whether a vertex is this service or peer. @param {string} vertex @param {string} [name] */
const isNamed = (vertex, name) => partsOf(vertex)[0] === name;

/** Whether a call lies between the users and a cause. @param {Call} call @param {Cause[]} causes */
const isOnWay = ({ from, to }, causes) => causes.some(({ path }) => path.some((name, at) => isNamed(from, name) && isNamed(to, path[at + 1])));

/**
 * @param {Call[]} calls
 * @param {Map<string, import('./namespaces.js').Service>} services
 * @param {Cause[]} causes
 * @param {number} room Pixels
 * @param {(service: string) => import('../core/dom.js').Props} link
 */
function drawing(calls, services, causes, room, link) {
  const vertices = [...new Set(calls.flatMap(({ from, to }) => [from, to]))];
  /** @param {string} name */
  const received = (name) => calls.reduce((sum, call) => sum + (call.to === name ? call.calls : 0), 0);
  // A service with more requests than calls begins traces.
  const roots = new Set(vertices.filter((name) => (services.get(name)?.requests ?? 0) > received(name)));
  const { places, rows, ways } = layout(calls, roots);
  const columns = maxOf(Array.from(places.values(), ({ column }) => column)) + 1;
  const wide = Math.max(WIDTH_MIN, Math.min(WIDTH_MAX, Math.floor(room / columns) - GAP_MIN));
  const gap = Math.max(GAP_MIN, Math.min(GAP_MAX, Math.floor(room / columns) - wide));
  const [width, height] = [columns * (wide + gap) - gap, rows * HEIGHT];
  /** The left end and the middle of a place. @param {string} name */
  const at = (name) => {
    const { column, row } = places.get(name) ?? { column: 0, row: 0 };
    return [column * (wide + gap), row * HEIGHT];
  };
  const most = maxOf(calls.map(({ calls }) => calls));
  const lines = calls.map((call, index) => {
    const [[from, top], ...others] = ways[index].map(at);
    // A forward call runs from a right edge to a left one, a back edge the other way; within a column, a line curves around the side.
    const side = Math.sign(others[0][0] - from);
    let [x, y] = [side < 0 ? from : from + wide, top];
    let d = `M${x} ${y}`;
    for (const [left, middle] of others) {
      const end = side > 0 ? left : left + wide;
      const bend = side === 0 ? gap / 2 : (end - x) / 2;
      d += `H${x}C${x + bend} ${y} ${side === 0 ? end + bend : end - bend} ${middle} ${end} ${middle}`;
      [x, y] = [end + wide, middle];
    }
    const text = `${call.from} → ${call.to}: ${count(call.calls)} calls, ${percent(call.errors)} errors, p95 ${duration(call.p95)}${hasWait(call) ? `, waited ${duration(call.wait ?? 0)}` : ''}`;
    return svg(
      `path.call.${side < 0 ? 'back' : ''}.${call.errors >= ERRORS_BAD ? 'failed' : ''}.${isOnWay(call, causes) ? 'affected' : ''}`,
      { d, 'stroke-width': Math.max(1.5, 10 * Math.sqrt(call.calls / most)) },
      svg('title', text),
    );
  });
  /** @param {string} [name] */
  const light = (name) =>
    lines.forEach((line, index) => line.classList.toggle('lit', calls[index].from === name || calls[index].to === name));
  /** The calls of a service stand out under the pointer and the focus. @param {string} name */
  const lighting = (name) => ({
    onpointerenter: () => light(name),
    onfocus: () => light(name),
    onpointerleave: () => light(),
    onblur: () => light(),
  });
  const nodes = vertices.map((name) => {
    const { failed = 0, requests = 0 } = services.get(name) ?? {};
    const [x, y] = at(name);
    const [label, type = '', namespace] = partsOf(name);
    const waits = calls.filter((call) => call.from === name && hasWait(call)).map(({ wait = 0 }) => wait);
    const isCause = causes.some(({ service }) => isNamed(name, service));
    return el(
      `a.service-node.${type && 'untraced'}.${isCause ? 'blamed' : ''}`,
      {
        ...link(name),
        ...lighting(name),
        style: { width: `${wide}px`, left: `${x}px`, top: `${y - BOX / 2}px`, '--service': type ? '' : colourOf(label) },
      },
      failed / requests >= ERRORS_BAD && el('small.error', { title: 'Failed requests' }, `${percent(failed / requests)} `),
      el(
        'span',
        isCause && el('span.error', { title: 'A cause of the change' }, '! '),
        type === 'namespace' ? namespaceName(label) : label || '(no name)',
        !type && namespace !== undefined && el('span.soft', ` ${namespaceName(namespace)}`),
      ),
      type && el('small', type, waits.length > 0 && ` · wait ${duration(maxOf(waits))}`),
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
