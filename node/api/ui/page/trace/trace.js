/**
 * The screen of one trace: fetches it, assembles its views, and keeps selection, folds and
 * zoom in the URL.
 */

/** @import { Changes } from '../core/url_state.js' */
/** @import { Context } from '../start.js' */
/** @import { Trace } from './spans.js' */
/** @import { Row } from './tree.js' */
/** @import { View } from './view_state.js' */
import { chat, droppedNotice, runFacts } from '../agents/chat.js';
import { countedCalls } from '../agents/duplicates.js';
import { usageOf } from '../agents/model_calls.js';
import { go, href, read } from '../core/url_state.js';
import { fetchJson, pause } from '../core/api_client.js';
import { loadSettings, settings } from '../core/settings.js';
import { serviceLabel } from '../components/colour.js';
import { copyButton } from '../components/clipboard.js';
import { dialog } from '../components/dialog.js';
import { details } from './details.js';
import { button, el, replace, set } from '../core/dom.js';
import { events } from './events.js';
import { findText, firstFailure, nextOf } from './find.js';
import { flame } from './flame.js';
import { count, counted, duration, idOf, moment, msOf, zoneName } from '../core/format.js';
import { linked, neighboursText } from './linked.js';
import { minimap } from './minimap.js';
import { criticalPath } from './critical_path.js';
import { attempt } from '../components/error_view.js';
import { toTrace } from './spans.js';
import { statistics } from './statistics.js';
import { timeline } from './timeline.js';
import { hasNeverEnded, runningText } from '../core/running.js';
import { idAsValue, marksSpans, onlyFilter, withFilter } from '../core/traceql.js';
import { rootOf, SPAN, toRows } from './tree.js';
import { matchesOf, operation, unusualRows, usualOf, usualTrace } from './baseline.js';
import { isClosed, rowId, rowsOf } from './view_state.js';

/** Attempts to fetch a trace that may still be arriving. */
const TRIES_MAX = 15;
const TRY_AGAIN_MS = 2000;
/** Shorter ids are more likely a value than a trace id without its leading zeros. */
const ID_DIGITS_MIN = 14;
/** More folds would not fit into a URL. */
const FOLDS_MAX = 100;
/** Debounce of URL updates, because browsers rate-limit history changes. */
const WRITE_AFTER_MS = 200;
/** The views by their name in the URL. */
/** @type {[string, string, typeof timeline | typeof chat | typeof flame | typeof events | typeof linked][]} */
const VIEWS = [
  ['', 'Timeline', timeline],
  ['chat', 'Chat', chat],
  ['flame', 'Flame', flame],
  ['events', 'Events', events],
  ['statistics', 'Statistics', statistics],
  ['linked', 'Linked', linked],
];

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  /** @type {ReturnType<typeof shownTrace> | undefined} */
  let shown;

  const load = () =>
    attempt(root, async () => {
      replace(root, el('p.absent', 'Loading the trace…'));
      const asValue = el('p');
      for (let tries = 1; ; tries += 1) {
        const [answer] = await Promise.all([fetchJson(`/api/v2/traces/${encodeURIComponent(state.trace ?? '')}`), loadSettings()]);
        const trace = toTrace(answer.trace ?? {});
        if (trace.spans.length > 0) {
          shown = shownTrace(root, context, trace, answer.lack);
          return;
        }
        const isLast = tries === TRIES_MAX;
        replace(
          root,
          el(
            'div.absent',
            el('h1', 'No span of this trace is here'),
            el('p', 'It may be on its way, sampled away, or older than what this node keeps.'),
            asValue,
            isLast ? button('Ask again', load) : el('p.soft', 'It is asked for again every 2 seconds.'),
          ),
        );
        // A value has an index, and a span id takes a scan.
        if (tries === 1 && (await openAsValue(state.trace ?? '', asValue))) return;
        if (isLast || (tries === 1 && (await openAsSpanId(state.trace ?? '')))) return;
        await pause(TRY_AGAIN_MS);
      }
    });

  load();
  return { update: () => shown?.update(), close: () => shown?.close() };
}

/** @param {string} id */
function showKeepRule(id) {
  const rule = `- '{ trace:id = "${id}" }'`;
  dialog(
    'Keep this trace',
    el('div.command', el('code', rule), copyButton(rule)),
    el('p', 'Add this line under ', el('code', 'keep'), ' in the limits before the trace is ', el('code', 'thin_after'), ' old.'),
  );
}

/** Sixteen digits that name no trace may name a span. Returns whether its trace was opened. @param {string} span */
async function openAsSpanId(span) {
  if (!/^[\da-f]{16}$/i.test(span)) return false;
  const since = `${settings.search_range_max_seconds}s`;
  const { traces = [] } = await fetchJson('/api/search', { q: `{ span:id = "${span}" }`, limit: 1, spss: 1, since });
  // A root span may have the id of its trace, which has then just arrived.
  const isFound = traces.length > 0 && traces[0].traceID !== span;
  if (isFound) go({ trace: traces[0].traceID, span }, { push: false });
  return isFound;
}

/**
 * Digits that name no trace may be an order number. Returns whether their search was opened; for a long id that is no UUID it is
 * only offered, because the trace may still arrive.
 * @param {string} id
 * @param {HTMLElement} offer
 */
async function openAsValue(id, offer) {
  const q = idAsValue(id);
  const { traces = [] } = await fetchJson('/api/search', { q, limit: 1, spss: 1, since: `${settings.search_range_max_seconds}s` });
  const isOpened = traces.length > 0 && (id.length < ID_DIGITS_MIN || /^\w{12}[1-8]\w{3}[89ab]\w{15}$/.test(id));
  const search = { q, since: null };
  if (isOpened) go(search, { push: false });
  else replace(offer, el('a', { href: href(search) }, traces.length > 0 ? 'Other traces have it as a value' : 'Search for it as a value'));
  return isOpened;
}

/**
 * @param {HTMLElement} root
 * @param {Context} context
 * @param {Trace} trace
 * @param {string} lack Why spans are missing, in the node's words.
 * @param {HTMLElement} [origin] For a trace that is not stored: its source, shown instead of the actions that need the store.
 */
export function shownTrace(root, { announce, keys, title }, trace, lack, origin) {
  const rows = toRows(trace.spans);
  const length = Math.max(1, trace.end);
  const spans = rows.filter(({ kind }) => kind === SPAN);
  const begin = rootOf(rows);
  // Without a root span, the first received span is used.
  const top = begin ?? spans[0];
  const calls = [...countedCalls(rows).keys()];
  const views = VIEWS.filter(([name]) => name !== 'chat' || calls.length > 0);
  /** @type {View} */
  const view = {
    trace,
    rows,
    path: criticalPath(rows),
    showsPath: true,
    usual: new Map(),
    unusual: new Map(),
    calls: new Map(calls.map((row) => [row, usageOf(row.span, settings.prices)])),
    failed: spans.filter(({ span }) => span.isFailed),
    found: [],
    matched: [],
    toggled: new Set(),
    selected: top,
    from: 0,
    to: length,
  };

  /** @type {ReturnType<(typeof VIEWS)[number][2]> | undefined} */
  let current;
  /** The state that was last drawn. @type {Record<string, any>} */
  let drawn = { view: 'none' };
  /** Changes not yet written to the URL. @type {Changes} */
  let pending = {};
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  let timer;

  /** @type {HTMLInputElement} */
  const find = el('input', {
    type: 'search',
    placeholder: 'Find',
    'aria-label': 'Find in names, ids, keys and values',
    oninput: () => change({ find: find.value || null }),
    onkeydown(event) {
      if (event.key === 'Enter') step(view.found, event.shiftKey ? -1 : 1);
      else if (event.key === 'Escape') focusView();
      else return;
      event.preventDefault();
    },
  });
  const found = el('output.soft');
  const problems = el('div');
  const { reason } = view.path;
  const pathButton = button(reason ? `No critical path: ${reason}` : 'Critical path', togglePath, {
    disabled: !!reason,
    'aria-pressed': !reason,
  });
  const compareButton = button('Compare with a usual one', compare, { disabled: true });
  const copies = copyButton(() => {
    write();
    return location.href;
  }, 'Copy link');
  const viewButtons = views.map(([name, text]) => button(text, () => change({ view: name || null })));
  const map = minimap(view, zoom);
  const place = el('div.view');
  const pane = details(view, { select, filter, close: endReading });
  const body = el('div.trace-body', place, pane.element);

  /** Draws changes now and writes them to the URL after a delay. @param {Changes} changes */
  function change(changes) {
    pending = { ...pending, ...changes };
    clearTimeout(timer);
    timer = setTimeout(write, WRITE_AFTER_MS);
    update();
  }

  function write() {
    clearTimeout(timer);
    const changes = { ...read(), ...pending };
    pending = {};
    go(changes, { push: false });
  }

  function update() {
    const before = drawn;
    drawn = { ...read(), ...pending };
    const { closed, from, to, find: text, view: name, span } = drawn;
    /** @param {(keyof Changes)[]} fields */
    const differs = (...fields) => fields.some((field) => (before[field] ?? '') !== (drawn[field] ?? ''));
    if (differs('closed')) view.toggled = new Set(rowsOf(rows, closed, { ofFolds: true }));
    if (differs('from', 'to')) {
      [view.from, view.to] = [Number(from ?? 0), Number(to ?? length)];
      if (!(view.to > view.from && view.from >= 0)) [view.from, view.to] = [0, length];
    }
    map.drawZoom();
    if (differs('find')) {
      if (find.value !== (text ?? '')) find.value = text ?? '';
      view.found = findText(rows, text ?? '');
    }
    if (differs('view')) {
      const chosen = views.find((each) => each[0] === name) ?? views[0];
      current?.close();
      current = chosen[2](view, { select, fold, zoom, enter: startReading });
      replace(place, current.element);
      current.draw();
      current.select();
      viewButtons.forEach((each, at) => set(each, { 'aria-pressed': views[at] === chosen }));
    } else if (differs('closed', 'from', 'to', 'find')) current?.draw();
    if (differs('span') && span && span !== rowId(view.selected)) rowsOf(rows, span).forEach(show);
    showFound();
  }

  /** Shows a row, unfolding its ancestors. @param {Row} row */
  function show(row) {
    view.selected = row;
    const closed = [];
    for (let above = row.parent; above; above = above.parent) if (isClosed(view, above)) closed.push(above);
    closed.forEach(toggle);
    if (closed.length > 0) current?.draw();
    current?.select();
    pane.show();
    showFound();
  }

  /** @param {Row} row */
  function select(row) {
    show(row);
    body.classList.add('reading');
    change({ span: rowId(row) });
  }

  /** @param {Row} row */
  const toggle = (row) => view.toggled.delete(row) || view.toggled.add(row);

  /** @param {Row} row */
  function fold(row) {
    toggle(row);
    change({ closed: [...view.toggled].slice(-FOLDS_MAX).map(rowId).join(',') || null });
  }

  /** @param {number} from @param {number} to */
  function zoom(from, to) {
    const isAll = from <= 0 && to >= length;
    change({ from: isAll ? null : Math.floor(Math.max(0, from)), to: isAll ? null : Math.ceil(Math.max(to, from + 1)) });
  }

  function zoomToSelected() {
    const { start, end } = view.selected.span;
    const took = end - start || length / 1000;
    zoom(start - took / 20, Math.min(length, start + took * 1.05));
  }

  /** @param {Row[]} among @param {1 | -1} direction */
  function step(among, direction) {
    const next = nextOf(among, view.selected, direction);
    if (next) select(next);
  }
  /** @param {1 | -1} direction */
  const stepMatch = (direction) => step(view.found.length > 0 ? view.found : view.matched, direction);

  function togglePath() {
    view.showsPath = !view.showsPath;
    set(pathButton, { 'aria-pressed': view.showsPath });
    current?.draw();
  }

  function showFound() {
    const [at, { length }] = [view.found.indexOf(view.selected) + 1, view.found];
    const text = !drawn.find ? '' : length === 0 ? 'Nothing found' : at > 0 ? `${count(at)} of ${count(length)}` : `${count(length)} found`;
    // Screen readers announce every write, so unchanged text is not written.
    if (found.textContent !== text) found.textContent = text;
  }

  /** In a narrow window, the details overlay the view while they are open. */
  function startReading() {
    body.classList.add('reading');
    /** @type {HTMLElement} */ (pane.element.querySelector('.attribute') ?? pane.element).focus();
  }
  function endReading() {
    body.classList.remove('reading');
    focusView();
  }
  const focusView = () => /** @type {HTMLElement | null} */ (place.firstElementChild)?.focus();

  /** @param {string} condition */
  function filter(condition) {
    const query = drawn.q ?? '';
    go({ q: withFilter(onlyFilter(query) ? query : '', condition) });
  }

  function compare() {
    attempt(problems, async () => {
      const usual = await usualTrace(trace, top.span, view.usual.get(operation(top.span))?.p50 ?? 0);
      if (usual) go({ trace: read().trace ?? '', with: usual });
      else replace(problems, 'There was no usual trace in the hour before.');
    });
  }

  /** Baseline durations load after the trace is drawn. */
  async function addUsual() {
    view.usual = await usualOf(trace, top.span);
    view.unusual = unusualRows(rows, view.usual);
    const isKnown = view.usual.has(operation(top.span));
    set(compareButton, { disabled: !isKnown, title: isKnown ? null : 'There was no other trace of this kind in the hour before' });
    current?.draw();
    // Redrawing the details would drop the keyboard focus.
    if (!pane.element.contains(document.activeElement)) pane.show();
  }

  /** @param {string} query */
  async function addMatches(query) {
    const ids = await matchesOf(trace, query);
    // If all spans match, marking them adds nothing.
    if (ids.size < spans.length) view.matched = spans.filter(({ span }) => ids.has(span.sent.spanId));
    if (!drawn.span && view.failed.length === 0 && view.selected === top && view.matched[0]) show(view.matched[0]);
    else current?.draw();
  }

  const neighbours = button('', () => change({ view: 'linked' }), { class: 'link', hidden: true });
  async function addNeighbours() {
    const text = await neighboursText(trace);
    replace(neighbours, text).hidden = !text;
  }

  const errors = view.failed.length;
  const soFar = spans.reduce((most, { span }) => Math.max(most, span.soFar ?? -1), -1);
  title(`${top.span.service} ${top.span.name}`.slice(0, 100));
  replace(
    root,
    el(
      'div.trace-head',
      el('h1', serviceLabel(top.span.service, top.span.name)),
      soFar < 0 ? el('b', duration(length)) : el(`b.${hasNeverEnded(soFar) ? 'warning' : 'running'}`, runningText(soFar)),
      el('span', counted(spans.length, 'span')),
      el('span', counted(new Set(spans.map(({ span }) => span.service)).size, 'service')),
      errors > 0 && el('span.error', `! ${counted(errors, 'error')}`),
      el('span.soft', `${moment(msOf(trace.base))} ${zoneName()}`),
      neighbours,
      calls.length > 0 && runFacts(view, !origin),
    ),
    lack && el('p.partial', { role: 'status' }, `This trace is not whole: ${lack}`),
    droppedNotice(calls),
    map.element,
    el(
      'div.tools',
      find,
      found,
      pathButton,
      errors > 0 && button('Next error', () => step(view.failed, 1)),
      el('span.choice', { role: 'group', 'aria-label': 'View' }, viewButtons),
      origin ?? [compareButton, button('Keep', () => showKeepRule(idOf(top.span.sent.traceId))), copies],
    ),
    problems,
    body,
  );
  keys({
    f: ['Find in this trace', () => find.focus()],
    n: ['Next match', () => stepMatch(1)],
    N: ['Previous match', () => stepMatch(-1)],
    e: ['Next error', () => step(view.failed, 1)],
    E: ['Previous error', () => step(view.failed, -1)],
    c: ['Critical path', () => !reason && togglePath()],
    z: ['Fit the time to the selected span', zoomToSelected],
    0: ['Show all of the time', () => zoom(0, length)],
    y: ['Copy the link', () => copies.click()],
  });
  update();
  show(drawn.span ? view.selected : (firstFailure(view.failed) ?? top));
  focusView();
  announce(`${counted(spans.length, 'span')}, ${counted(errors, 'error')}`);
  if (begin && !origin) attempt(problems, addUsual);
  if (!origin) attempt(problems, addNeighbours);
  const { q } = read();
  if (q && marksSpans(q)) attempt(problems, () => addMatches(q));
  return {
    update,
    close() {
      clearTimeout(timer);
      current?.close();
      map.close();
    },
  };
}
