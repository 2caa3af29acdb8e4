/** The screen of one trace: fetches it, and puts its heading, tools and keys around a viewer. */

/** @import { Context } from '../start.js' */
/** @import { Trace } from './spans.js' */
/** @import { Row } from './tree.js' */
/** @import { View } from './view_state.js' */
import { droppedNotice, runFacts } from '../agents/chat.js';
import { countedCalls } from '../agents/duplicates.js';
import { ownUsage } from '../agents/running_totals.js';
import { go, href, read } from '../core/url_state.js';
import { ApiError, fetchJson, fetchTrace, pause } from '../core/api_client.js';
import { loadSettings, settings } from '../core/settings.js';
import { serviceLabel } from '../components/colour.js';
import { copyButton } from '../components/clipboard.js';
import { allClustersLink } from '../components/cluster_picker.js';
import { saveFile } from '../components/download.js';
import { archiveTools } from '../saved/archive.js';
import { button, el, replace, set } from '../core/dom.js';
import { firstFailure } from './find.js';
import { counted, duration, idOf, moment, msOf, zoneName } from '../core/format.js';
import { offerLateSpans } from './late_spans.js';
import { neighboursText } from './linked.js';
import { criticalPath } from './critical_path.js';
import { attempt } from '../components/error_view.js';
import { toTrace } from './spans.js';
import { hasNeverEnded, runningText } from '../core/running.js';
import { equals, idAsValue, marksSpans } from '../core/traceql.js';
import { MISSING, rootOf, SPAN, toRows } from './tree.js';
import { matchesOf, operation, unusualRows, usualOf, usualTrace } from './baseline.js';
import { Viewer } from './viewer.js';

/** Attempts to fetch a trace that may still be arriving. */
const TRIES_MAX = 15;
const TRY_AGAIN_MS = 2000;
/** Shorter ids are more likely a value than a trace id without its leading zeros. */
const ID_DIGITS_MIN = 14;

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  /** @type {ReturnType<typeof shownTrace> | undefined} */
  let shown;

  const load = () =>
    attempt(root, async () => {
      replace(root, el('p.absent', 'Loading the trace…'));
      const asValue = el('p');
      for (let tries = 1; ; tries += 1) {
        const [answer] = await Promise.all([fetchTrace(state.trace ?? ''), loadSettings()]);
        const trace = toTrace(answer.trace ?? {});
        if (trace.spans.length > 0) {
          shown?.close();
          shown = shownTrace(root, context, trace, answer.lack);
          const news = el('span', { role: 'status' });
          root.firstElementChild?.append(news);
          attempt(news, () => offerLateSpans(state.trace ?? '', trace, news, load));
          if ('uuid' in state) offerMentions(state.trace ?? '', root);
          return;
        }
        const isLast = tries === TRIES_MAX;
        if (tries === 1) {
          replace(root, el('p.absent', 'Looking for this id among values and spans…'));
          // A value has an index, and a span id takes a scan.
          if ((await openAsValue(state.trace ?? '', asValue)) || (await openAsSpanId(state.trace ?? ''))) return;
        }
        replace(
          root,
          el(
            'div.absent',
            el('h1', 'No span of this trace is here'),
            el('p', 'It may be on its way, sampled away, or older than what this node keeps.'),
            answer.lack && el('p.partial', `The node says: ${answer.lack}.`),
            el('p', allClustersLink('Look for it in all clusters')),
            asValue,
            isLast ? button('Ask again', load) : el('p.soft', 'It is asked for again every 2 seconds.'),
          ),
        );
        if (isLast) return;
        await pause(TRY_AGAIN_MS);
      }
    });

  load();
  return { update: () => shown?.update(), close: () => shown?.close() };
}

/**
 * Saves the spans as they were sent, in a form that this page, `vivace import file` and Grafana open.
 * @param {string} id
 * @param {HTMLElement} problems
 */
async function download(id, problems) {
  // Version 1 refuses a trace beyond `trace_bytes_max`.
  const { trace, lack } = await fetchJson(`/api/v2/traces/${id}`);
  const batches = trace?.resourceSpans;
  if (!batches?.length) throw new ApiError(404, lack || 'This trace is no longer stored.');
  saveFile(`trace-${id}.json`, 'application/json', JSON.stringify({ batches }));
  replace(problems, lack && el('p.partial', { role: 'status' }, `The file is not the whole trace: ${lack}`));
}

/** Sixteen digits that name no trace may name a span. Returns whether its trace was opened. @param {string} span */
async function openAsSpanId(span) {
  if (!/^[\da-f]{16}$/i.test(span)) return false;
  const since = `${settings.search_range_max_seconds}s`;
  const { traces = [] } = await fetchJson('/api/search', { q: `{ ${equals('span:id', span)} }`, limit: 1, spss: 1, since });
  // A root span may have the id of its trace, which has then just arrived.
  const isFound = traces.length > 0 && traces[0].traceID !== span;
  if (isFound) go({ trace: traces[0].traceID, span }, { push: false });
  return isFound;
}

/** Links to the other traces that have this trace's id as a value. @param {string} id @param {HTMLElement} root */
function offerMentions(id, root) {
  const [q, place] = [idAsValue(id), el('div.mentions')];
  root.firstElementChild?.after(place);
  attempt(place, async () => {
    /** @type {{ traces?: { traceID: string }[] }} */
    const { traces = [] } = await fetchJson('/api/search', { q, limit: 2, spss: 1, since: `${settings.search_range_max_seconds}s` });
    if (traces.every(({ traceID }) => traceID.padStart(32, '0') === id)) place.remove();
    else replace(place, el('a', { href: href({ q, since: null }) }, 'Other traces have this id as a value'));
  });
}

/**
 * Digits that name no trace may be an order number. Returns whether their search was opened; it is only offered if the attribute
 * says that the id is of a trace or a span, which may still arrive.
 * @param {string} id
 * @param {HTMLElement} offer
 */
async function openAsValue(id, offer) {
  const q = idAsValue(id);
  const { traces = [] } = await fetchJson('/api/search', { q, limit: 1, spss: 1, since: `${settings.search_range_max_seconds}s` });
  /** @type {import('./spans.js').KeyValue[]} */
  const holders = traces[0]?.spanSet?.spans?.[0]?.attributes ?? [];
  const isOpened = traces.length > 0 && (id.length < ID_DIGITS_MIN || !holders.some(({ key = '' }) => /trace|span|b3/i.test(key)));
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
  const view = toView(trace);
  const [viewer, top, problems] = [new Viewer(view), view.selected, el('div')];
  const compare = button('Compare with a usual one', () => attempt(problems, () => openUsual(view, top, problems)), { disabled: true });
  const copies = copyButton(() => {
    viewer.write();
    return location.href;
  }, 'Copy link');
  const neighbours = button('', () => viewer.change({ view: 'linked' }), { class: 'link', hidden: true });
  const path = pathButton(viewer);
  const id = idOf(top.span.sent.traceId);
  const archive = origin ? undefined : archiveTools(id);

  title(`${top.span.service} ${top.span.name}`.slice(0, 100));
  replace(
    root,
    el('div.trace-head', facts(view), neighbours, view.calls.size > 0 && runFacts(view, !origin)),
    lack && el('p.partial', { role: 'status' }, `This trace is not whole: ${lack}`),
    !origin && view.rows.some(({ kind }) => kind === MISSING) && el('p', allClustersLink('Look for the missing spans in all clusters')),
    archive?.element,
    droppedNotice([...view.calls.keys()]),
    viewer.map.element,
    el(
      'div.tools',
      viewer.find,
      viewer.found,
      path,
      view.failed.length > 0 && button('Next error', () => viewer.step(view.failed, 1)),
      el('span.choice', { role: 'group', 'aria-label': 'View' }, viewer.buttons),
      origin ?? [compare, archive?.button, button('Download', () => attempt(problems, () => download(id, problems))), copies],
    ),
    problems,
    viewer.body,
  );
  keys(keysOf(viewer, path, copies));
  viewer.update();
  viewer.show(viewer.drawn.span ? view.selected : (firstFailure(view.failed) ?? top));
  viewer.focus();
  announce(`${counted(spansOf(view).length, 'span')}, ${counted(view.failed.length, 'error')}`);

  if (rootOf(view.rows) && !origin) attempt(problems, () => addUsual(viewer, top, compare));
  if (!origin) attempt(problems, () => addNeighbours(trace, neighbours));
  const { q } = read();
  if (q && marksSpans(q)) attempt(problems, () => addMatches(viewer, top, q));
  return viewer;
}

/** @param {Pick<View, 'rows'>} view */
const spansOf = ({ rows }) => rows.filter(({ kind }) => kind === SPAN);

/** The whole trace, with its root span selected, or else the first received span. @param {Trace} trace @returns {View} */
function toView(trace) {
  const rows = toRows(trace.spans);
  const spans = spansOf({ rows });
  return {
    trace,
    rows,
    path: criticalPath(rows),
    showsPath: true,
    usual: new Map(),
    unusual: new Map(),
    calls: new Map([...countedCalls(rows).keys()].map((row) => [row, ownUsage(row, settings.prices)])),
    failed: spans.filter(({ span }) => span.isFailed),
    found: [],
    matched: [],
    toggled: new Set(),
    selected: rootOf(rows) ?? spans[0],
    from: 0,
    to: Math.max(1, trace.end),
  };
}

/** The heading. @param {View} view As {@link toView} returns it. */
function facts({ trace, rows, selected, failed, to }) {
  const spans = spansOf({ rows });
  const soFar = spans.reduce((most, { span }) => Math.max(most, span.soFar ?? -1), -1);
  const clusters = [...new Set(spans.map(({ span }) => span.cluster))].filter(Boolean);
  return [
    el('h1', serviceLabel(selected.span.service, selected.span.name)),
    soFar < 0 ? el('b', duration(to)) : el(`b.${hasNeverEnded(soFar) ? 'warning' : 'running'}`, runningText(soFar)),
    el('span', counted(spans.length, 'span')),
    el('span', counted(new Set(spans.map(({ span }) => span.service)).size, 'service')),
    clusters.length > 0 && el('span', `in ${clusters.join(', ')}`),
    failed.length > 0 && el('span.error', `! ${counted(failed.length, 'error')}`),
    el('span.soft', `${moment(msOf(trace.base))} ${zoneName()}`),
  ];
}

/** @param {Viewer} viewer */
function pathButton(viewer) {
  const { view } = viewer;
  const { reason } = view.path;
  const toggle = () => {
    view.showsPath = !view.showsPath;
    set(element, { 'aria-pressed': view.showsPath });
    viewer.current?.draw();
  };
  const element = button(reason ? `No critical path: ${reason}` : 'Critical path', toggle, { disabled: !!reason, 'aria-pressed': !reason });
  return element;
}

/** @param {Viewer} viewer @param {HTMLElement} path @param {HTMLElement} copies @returns {Parameters<Context['keys']>[0]} */
function keysOf(viewer, path, copies) {
  const { view } = viewer;
  const matches = () => (view.found.length > 0 ? view.found : view.matched);
  return {
    f: ['Find in this trace', () => viewer.find.focus()],
    n: ['Next match', () => viewer.step(matches(), 1)],
    N: ['Previous match', () => viewer.step(matches(), -1)],
    e: ['Next error', () => viewer.step(view.failed, 1)],
    E: ['Previous error', () => viewer.step(view.failed, -1)],
    c: ['Critical path', () => path.click()],
    z: ['Fit the time to the selected span', () => viewer.zoomToSelected()],
    0: ['Show all of the time', () => viewer.zoom(0, viewer.length)],
    y: ['Copy the link', () => copies.click()],
  };
}

/** @param {View} view @param {Row} top @param {HTMLElement} problems */
async function openUsual(view, top, problems) {
  const usual = await usualTrace(view.trace, top.span, view.usual.get(operation(top.span))?.p50 ?? 0);
  if (usual) go({ trace: read().trace ?? '', with: usual });
  else replace(problems, 'There was no usual trace in the hour before.');
}

/** Baseline durations load after the trace is drawn. @param {Viewer} viewer @param {Row} top @param {HTMLElement} compare */
async function addUsual(viewer, top, compare) {
  const { view, pane } = viewer;
  view.usual = await usualOf(view.trace, top.span);
  view.unusual = unusualRows(view.rows, view.usual);
  const isKnown = view.usual.has(operation(top.span));
  set(compare, { disabled: !isKnown, title: isKnown ? null : 'There was no other trace of this kind in the hour before' });
  viewer.current?.draw();
  // Redrawing the details would drop the keyboard focus.
  if (!pane.element.contains(document.activeElement)) pane.show();
}

/** @param {Viewer} viewer @param {Row} top @param {string} query */
async function addMatches(viewer, top, query) {
  const { view } = viewer;
  const [ids, spans] = [await matchesOf(view.trace, query), spansOf(view)];
  // If all spans match, marking them adds nothing.
  if (ids.size < spans.length) view.matched = spans.filter(({ span }) => ids.has(span.sent.spanId));
  if (!viewer.drawn.span && view.failed.length === 0 && view.selected === top && view.matched[0]) viewer.show(view.matched[0]);
  else viewer.current?.draw();
}

/** @param {Trace} trace @param {HTMLElement} link */
async function addNeighbours(trace, link) {
  const text = await neighboursText(trace);
  replace(link, text).hidden = !text;
}
