/**
 * Errors grouped by service, operation and message.
 *
 * A failure usually marks every span above it too, so only failed spans without a failed descendant count: each failure appears once,
 * where it began. On a service's page only that service's spans are considered, so its failed outgoing calls appear.
 * A request that has thrown counts too, unless a request below it has failed: any other error below it may have been handled.
 */

/** @import { Series } from '../core/metrics.js' */
/** @import { Window } from '../core/url_state.js' */
import { serviceLabel } from '../components/colour.js';
import { sparkline } from '../components/line_chart.js';
import { fetchJson } from '../core/api_client.js';
import { ERROR_MESSAGE, ofSpan } from '../core/conventions.js';
import { el, replace } from '../core/dom.js';
import { clock, count, msOf, shortId } from '../core/format.js';
import { firstLabel, hasTooManySeries, queryMetrics, SERVICE, stepOf, sum, totalOf } from '../core/metrics.js';
import { FAILURE, REQUEST } from '../core/requests.js';
import { equals, escapeRegex, literal, withFilter } from '../core/traceql.js';
import { edges, href } from '../core/url_state.js';

const HTTP_STATUS = ofSpan(['http.response.status_code', 'http.status_code']);
const REASONS = ofSpan(ERROR_MESSAGE);
/** In both lists the first field that has a value counts. */
const MESSAGES = ['event.exception.message', 'statusMessage', ...REASONS];
const TYPES = ['event.exception.type', 'span.error.type', ...HTTP_STATUS];
/** Groups of fields that fit into one `by`. Each is asked only for the failures that have none of those before it. */
const STAGES = [
  [TYPES[0], MESSAGES[0], MESSAGES[1]],
  [TYPES[1], REASONS[0], REASONS[2]],
  [...HTTP_STATUS, REASONS[1]],
];
/** Messages are compared by their beginning, which has to fit into a URL. */
const MESSAGE_CHARS_MAX = 200;
const MASK = '…';
const EXAMPLES = 2;
/** Traces that are searched for examples. A group with no more failures needs no query for its first one. */
const SEARCHED = 5;

export const ERROR_COLUMNS = {
  Operation: '',
  Message: 'message',
  Count: 'number',
  'Over time': 'curve',
  'First seen': '',
  'Last seen': '',
  Examples: '',
};

/** A message without the words that contain digits: ids, addresses, amounts. @param {string} message */
function masked(message) {
  const chars = [...message.replace(/[\w-]+/g, (word) => (/\d/.test(word) ? MASK : word))];
  return chars.slice(0, MESSAGE_CHARS_MAX).join('') + (chars.length > MESSAGE_CHARS_MAX ? MASK : '');
}

/** A type and a message, unless the message names it. @param {string[]} type With its field @param {string} message */
function textOf([field, type], message) {
  const name = HTTP_STATUS.includes(field) ? (Number(type) >= 400 ? `HTTP ${type}` : '') : type;
  return (message.includes(name) ? message : message ? `${name}: ${message}` : name) || 'failed';
}

/** The field and text of an error's message. An intrinsic is never absent, so its "nil" is a text. @param {Series['labels']} labels */
const messageOf = (labels) => (labels.statusMessage === 'nil' ? ['statusMessage', 'nil'] : firstLabel(labels, MESSAGES));

/** The spans of `wanted` at which a failure began. @param {string} failed @param {string} wanted */
function origins(failed, wanted) {
  const thrown = withFilter(wanted, `${REQUEST} && event.exception.type != nil`);
  return `(${failed} !<< ${wanted}) || (${withFilter(failed, REQUEST)} !<< ${thrown})`;
}

/** @param {string} field */
const isAbsent = (field) => (field.includes('.') ? `${field} = nil` : `${field} = ""`);

/**
 * Merges series whose messages differ only in numbers and ids. The most frequent group comes first.
 * @param {Series[]} series
 */
export function groupErrors(series) {
  const groups = Map.groupBy(series, ({ labels }) =>
    [labels[SERVICE], labels.name, firstLabel(labels, TYPES), messageOf(labels).map(masked)].join('\n'),
  );
  const all = Array.from(groups.values(), (group) => {
    const { labels } = group[0];
    const { [SERVICE]: service, name } = labels;
    const [[field, first], type] = [messageOf(labels), firstLabel(labels, TYPES)];
    const isExact = group.every((one) => messageOf(one.labels)[1] === first) && first.length <= MESSAGE_CHARS_MAX;
    const message = isExact ? first : masked(first);
    const conditions = [
      equals(SERVICE, service),
      equals('name', name),
      FAILURE,
      type[0] ? equals(type[0], labels[type[0]]) : !field && [...STAGES[0], TYPES[1]].map(isAbsent).join(' && '),
      field && (isExact ? equals(field, first) : `${field} =~ ${literal(`(?s)${escapeRegex(message).replaceAll(MASK, '.+')}`)}`),
    ];
    const points = sum(group, group[0].points.length);
    const text = textOf(type, isExact || !first.startsWith(type[1]) ? message : type[1] + masked(first.slice(type[1].length)));
    return { service, name, text, points, total: totalOf({ points }), q: `{ ${conditions.filter(Boolean).join(' && ')} }` };
  });
  return all.filter(({ total }) => total > 0).sort((a, b) => b.total - a.total);
}

/**
 * The second of the first match in one interval, in Unix milliseconds.
 * @param {string} q
 * @param {number} start Unix seconds
 * @param {number} seconds
 */
async function firstSeen(q, start, seconds) {
  const step = stepOf(seconds, 3600);
  const { series, ends } = await queryMetrics(`${q} | count_over_time()`, { start, end: start + seconds }, step);
  return ends[series[0]?.points.findIndex(Boolean)] - step * 1000 || start * 1000;
}

/**
 * Counts the errors. Each row is a function, because its examples cost a search: only rows on screen are called.
 * @param {string} spans A filter
 * @param {Window} window
 * @param {boolean} isQuick The window is a part of a busy one. Its first failure tells little, and gets no query.
 */
export async function errorRows(spans, window, isQuick) {
  const { params, seconds } = window;
  const failed = withFilter(spans, FAILURE);
  const step = stepOf(seconds, isQuick ? 24 : 60);
  const { series, ends, lacks } = await countErrors(failed, params, step);
  // The first step begins before a part, and a group may have all its failures there.
  const counted = isQuick ? { ...params, start: ends[0] / 1000 - step } : params;
  /** @type {import('../components/tables.js').Row[]} */
  const rows = groupErrors(series).map(({ service, name, text, points, total, q }) => (later) => {
    const [first, last] = [points.findIndex(Boolean), points.findLastIndex(Boolean)].map((at) => ends[at] - step * 1000);
    const isOld = first <= edges(window)[0];
    const [firstCell, lastCell] = [
      el('time', isQuick ? `by ${clock(Math.min(first + step * 1000, edges(window)[1]))}` : isOld ? 'from the start' : clock(first)),
      el('time', clock(last)),
    ];
    const links = el('span.links', el('a', { href: href({ q, panel: 'breakdown' }) }, 'For whom?'));
    later(async () => {
      /** @type {{ traces?: any[] }} */
      const { traces = [] } = await fetchJson('/api/search', { q: origins(failed, q), limit: SEARCHED, spss: 1, ...counted });
      const found = traces.map(({ traceID, spanSet }) => ({ trace: traceID, ...spanSet.spans[0] }));
      for (const { trace, spanID: span } of found.slice(0, EXAMPLES))
        links.append(el('a', { href: href({ trace, span }), title: 'Example trace' }, el('code', shortId(trace).slice(0, 6))));
      const starts = found.map(({ startTimeUnixNano }) => msOf(startTimeUnixNano));
      replace(lastCell, clock(Math.max(...starts, last)));
      if (!isOld && !isQuick)
        replace(firstCell, clock(total <= found.length ? Math.min(...starts) : await firstSeen(origins(failed, q), first / 1000, step)));
    });
    return [
      el('a.cut.plain', { href: href({ service: service ?? '' }), title: name }, serviceLabel(service ?? '', name)),
      el('a.error', { href: href({ q }), title: text }, text),
      count(total),
      sparkline(points, 'failed'),
      firstCell,
      lastCell,
      links,
    ];
  });
  return { rows, lacks };
}

/** Counts failures by their reasons, in `STAGES`. @param {string} failed @param {Window['params']} params @param {number} step */
async function countErrors(failed, params, step) {
  /** @type {import('../core/metrics.js').Measured & { lacks: string[] }} */
  const all = { series: [], ends: [], lacks: [] };
  let rest = failed;
  for (const fields of STAGES) {
    /** @param {string[]} by */
    const countBy = (by) => queryMetrics(`${origins(failed, rest)} | count_over_time() by (${SERVICE}, name, ${by})`, params, step);
    const detailed = await countBy(fields);
    // If the messages exceed the node's series limit, whole groups would be missing.
    const isCut = hasTooManySeries(detailed.codes);
    const { series, ends, lack } = isCut ? await countBy(TYPES.slice(0, 3)) : detailed;
    all.lacks.push(lack || (detailed.lack && `error messages (${detailed.lack})`));
    if (rest === failed) all.ends = ends;
    /** @param {Series} one */
    const isBare = ({ labels }) =>
      !labels.statusMessage && fields.every((field) => !field.includes('.') || (labels[field] ?? 'nil') === 'nil');
    const done = isCut || fields === STAGES.at(-1) ? series : series.filter((one) => !isBare(one));
    all.series.push(...done.map((one) => ({ ...one, points: all.ends.map((end) => one.points[ends.indexOf(end)]) })));
    if (done.length === series.length) break;
    rest = fields.map(isAbsent).reduce(withFilter, rest);
  }
  return all;
}
