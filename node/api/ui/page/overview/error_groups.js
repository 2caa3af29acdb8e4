/** Errors grouped by service, operation and message. The node decides where a failure began, and which messages are the same. */

/** @import { Scope } from '../components/scan_panel.js' */
/** @import { Series } from '../core/metrics.js' */
/** @import { Window } from '../core/url_state.js' */
import { serviceLabel } from '../components/colour.js';
import { sparkline } from '../components/line_chart.js';
import { scanPanel } from '../components/scan_panel.js';
import { pagedTable } from '../components/tables.js';
import { fetchJson } from '../core/api_client.js';
import { el, replace } from '../core/dom.js';
import { clock, count, msOf, shortId } from '../core/format.js';
import { maxOf, minOf } from '../core/lists.js';
import { keyOf, SERVICE, stepOf } from '../core/metrics.js';
import { FAILURE, measure } from '../core/requests.js';
import { labelIs, withFilter } from '../core/traceql.js';
import { edges, href } from '../core/url_state.js';

/** Each failure once, where it began; and where its own service saw it first, which may be a call. */
export const ORIGIN_IN_TRACE = 'span:errorOrigin = "trace"';
export const ORIGIN_IN_SERVICE = 'span:errorOrigin != nil';
const LABELS = [SERVICE, 'name', 'span:error'];
const GROUPS_MAX = 500;
const ROWS = 5;
/** The encoded conditions in one query for curves. Many proxies refuse URLs above 8 KiB. */
const CONDITION_BYTES_MAX = 6000;
const EXAMPLES = 2;
/** Traces that are searched for examples. A group with no more failures needs no query for its first one. */
const SEARCHED = 5;
const COLUMNS = { Operation: '', Message: 'message', Count: 'number', 'Over time': 'curve', 'First seen': '', 'Last seen': '', Examples: '' };

/**
 * @typedef {object} Group
 * @property {Series['labels']} labels
 * @property {number} total
 * @property {string} failed The filter of all groups
 */

/**
 * @typedef {object} Curve
 * @property {number[]} points
 * @property {number} firstMs The start of the first step with a failure
 * @property {number} lastMs
 * @property {number} step Seconds
 */

/** The most frequent first. @param {string} failed @param {Window} window */
async function loadGroups(failed, window) {
  const { series, lack } = await measure(`${failed} | count_over_time() by (${LABELS}) | topk(${GROUPS_MAX})`, window);
  /** @type {Group[]} */
  const groups = series.map(({ labels, value: total = 0 }) => ({ labels, total, failed }));
  return { groups: groups.filter(({ total }) => total > 0).sort((a, b) => b.total - a.total), lack };
}

/** @param {Group} group */
const conditionsOf = ({ labels }) => LABELS.map((label) => labelIs(label, labels[label]));

/**
 * The steps of a curve reach beyond the window, so their sum is not the group's total.
 * @param {Group[]} groups @param {Window} window @returns {Promise<Curve[]>}
 */
async function loadCurves(groups, window) {
  const step = stepOf(window.seconds, 60);
  const any = groups.map((group) => `(${conditionsOf(group).join(' && ')})`).join(' || ');
  const { series, ends } = await measure(`${withFilter(groups[0].failed, `(${any})`)} | count_over_time() by (${LABELS})`, window, step);
  const key = keyOf(...LABELS);
  return groups.map((group) => {
    const points = Array.from(series.find((one) => key(one) === key(group))?.points ?? [], (point) => point ?? 0);
    return { points, step, firstMs: ends[points.findIndex(Boolean)] - step * 1000, lastMs: ends[points.findLastIndex(Boolean)] - step * 1000 };
  });
}

/** Loads the curve at a position together with its neighbours', which costs one scan. @param {Group[]} groups @param {Window} window */
function curveLoader(groups, window) {
  const longest = maxOf(groups.map((group) => String(new URLSearchParams({ q: conditionsOf(group).join(' && ') })).length));
  const size = Math.max(1, Math.min(ROWS, Math.floor(CONDITION_BYTES_MAX / longest)));
  /** By the position of their first group. @type {Record<number, Promise<Curve[]>>} */
  const batches = {};
  return async (/** @type {number} */ at) => {
    const first = at - (at % size);
    batches[first] ??= loadCurves(groups.slice(first, first + size), window).catch((error) => {
      delete batches[first];
      throw error;
    });
    return (await batches[first])[at - first];
  };
}

/** The second of a group's first failure, in Unix milliseconds. @param {string} q @param {Curve} curve */
async function firstSeen(q, { firstMs, step: seconds }) {
  const step = stepOf(seconds, 3600);
  const params = { start: firstMs / 1000, end: firstMs / 1000 + seconds };
  const { series, ends } = await measure(`${q} | count_over_time()`, { params, seconds, isLive: false }, step);
  return ends[series[0]?.points.findIndex(Boolean)] - step * 1000 || firstMs;
}

/**
 * A row's curve and examples cost queries, so only rows on screen are built.
 * @param {Group} group
 * @param {() => Promise<Curve>} loadCurve
 * @param {Window} window
 * @param {boolean} isPart The window is a part of a busy one. Its first failure tells little, and gets no query.
 * @returns {import('../components/tables.js').Row}
 */
const rowOf = (group, loadCurve, window, isPart) => (later) => {
  const { labels, total, failed } = group;
  const q = conditionsOf(group).reduce(withFilter, failed);
  const { [SERVICE]: service = '', name, 'span:error': message = 'nil' } = labels;
  const curveCell = el('span');
  const firstCell = el('time', '–');
  const lastCell = el('time', '–');
  const links = el('span.links', el('a', { href: href({ q, panel: 'breakdown' }) }, 'Group by'));
  later(async () => {
    /** @type {Promise<{ traces?: any[] }>} */
    const searching = fetchJson('/api/search', { q, limit: SEARCHED, spss: 1, ...window.params });
    const [{ traces = [] }, curve] = await Promise.all([searching, loadCurve()]);
    replace(curveCell, sparkline(curve.points, 'failed'));
    const found = traces.map(({ traceID, spanSet }) => ({ trace: traceID, ...spanSet.spans[0] }));
    for (const { trace, spanID: span } of found.slice(0, EXAMPLES))
      links.append(el('a', { href: href({ trace, span }), title: 'Example trace' }, el('code', shortId(trace).slice(0, 6))));
    const starts = found.map(({ startTimeUnixNano }) => msOf(startTimeUnixNano));
    replace(lastCell, clock(maxOf([...starts, curve.lastMs || 0])));
    if (isPart) return;
    const isOld = !(curve.firstMs > edges(window)[0]);
    replace(firstCell, isOld ? 'Ongoing' : clock(total <= found.length ? minOf(starts) : await firstSeen(q, curve)));
  });
  const text = message === 'nil' ? 'failed' : message;
  const spans = href({ q, ...(isPart && window.params) });
  return [
    el('a.cut.plain', { href: href({ service }), title: name }, serviceLabel(service, name)),
    el('a.error', { href: spans, title: text }, text),
    el('a.count', { href: spans }, count(total)),
    curveCell,
    firstCell,
    lastCell,
    links,
  ];
};

/** @param {string} title @param {string} spans A filter @param {string} origin A condition, or none @param {() => Promise<Scope>} scopeOf */
export function errorsPanel(title, spans, origin, scopeOf) {
  const { element, show } = pagedTable('error-groups', COLUMNS, ROWS, 'No span has failed.');
  return scanPanel('failures', title, element, scopeOf, async (part, isPart) => {
    const { groups, lack } = await loadGroups(withFilter(withFilter(spans, FAILURE), origin), part);
    const loadCurve = curveLoader(groups, part);
    await show(groups.map((group, at) => rowOf(group, () => loadCurve(at), part, isPart)));
    return [lack];
  });
}
