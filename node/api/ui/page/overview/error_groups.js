/**
 * Errors grouped by service, operation and message.
 *
 * A failure usually marks every span above it too, so only failed spans without a failed descendant count: each failure appears once,
 * where it began. On a service's page only that service's spans are considered, so its failed outgoing calls appear.
 */

/** @import { Series } from '../core/metrics.js' */
/** @import { Window } from '../core/url_state.js' */
import { serviceLabel } from '../components/colour.js';
import { sparkline } from '../components/line_chart.js';
import { fetchJson } from '../core/api_client.js';
import { ERROR_MESSAGE, ofSpan } from '../core/conventions.js';
import { el } from '../core/dom.js';
import { clock, count, msOf, shortId } from '../core/format.js';
import { hasTooManySeries, queryMetrics, SERVICE, stepOf, sum, totalOf } from '../core/metrics.js';
import { equals, escapeRegex, FAILED, literal, withFilter } from '../core/traceql.js';
import { edges, href } from '../core/url_state.js';

const TYPE = 'span.error.type';
const REASONS = ofSpan(ERROR_MESSAGE);
/** Messages are compared by their beginning, which has to fit into a URL. */
const MESSAGE_CHARS_MAX = 200;
const MASK = '…';
const EXAMPLES = 2;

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

/** The field that has an error's message. @param {Series['labels']} labels */
const messageField = (labels) => REASONS.find((field) => typeof labels[field] === 'string' && labels[field] !== 'nil') ?? 'statusMessage';

/**
 * Merges series whose messages differ only in numbers and ids. The most frequent group comes first.
 * @param {Series[]} series
 */
export function groupErrors(series) {
  const groups = Map.groupBy(series, ({ labels }) =>
    [labels[SERVICE], labels.name, labels[TYPE], messageField(labels), masked(labels[messageField(labels)] ?? '')].join('\n'),
  );
  const all = Array.from(groups.values(), (group) => {
    const field = messageField(group[0].labels);
    const { [SERVICE]: service, name, [TYPE]: type = 'nil', [field]: first } = group[0].labels;
    const isExact = group.length === 1 && !(first?.length > MESSAGE_CHARS_MAX);
    const message = isExact ? first : masked(first);
    const conditions = [
      equals(SERVICE, service),
      equals('name', name),
      FAILED,
      (type !== 'nil' || !first) && equals(TYPE, type),
      first !== undefined &&
        (isExact ? equals(field, first) : `${field} =~ ${literal(`(?s)${escapeRegex(message).replaceAll(MASK, '.+')}`)}`),
    ];
    const points = sum(group, group[0].points.length);
    const text = message || (type === 'nil' ? 'failed' : String(type));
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
 */
export async function loadErrors(spans, window) {
  const { params, seconds } = window;
  const failed = withFilter(spans, FAILED);
  const step = stepOf(seconds, 60);
  const counting = `${failed} !<< ${failed} | count_over_time() by (${SERVICE}, name, ${TYPE}`;
  const detailed = await queryMetrics(`${counting}, statusMessage)`, params, step);
  // If the messages exceed the node's series limit, whole groups would be missing.
  const { series, ends, lack } = hasTooManySeries(detailed.lack) ? await queryMetrics(`${counting})`, params, step) : detailed;
  // Without a status message and a type, an attribute may have the reason.
  const isBare = (/** @type {Series} */ { labels }) => !labels.statusMessage && (labels[TYPE] ?? 'nil') === 'nil';
  const bare = withFilter(failed, `statusMessage = "" && ${TYPE} = nil`);
  const reasons =
    series === detailed.series &&
    series.some(isBare) &&
    (await queryMetrics(`${failed} !<< ${bare} | count_over_time() by (${SERVICE}, name, ${REASONS})`, params, step));
  const all = reasons && !reasons.lack ? [...series.filter((one) => !isBare(one)), ...reasons.series] : series;
  const rows = groupErrors(all).map(({ service, name, text, points, total, q }) => async () => {
    /** @type {{ traces?: any[] }} */
    const { traces = [] } = await fetchJson('/api/search', { q: `${failed} !<< ${q}`, limit: EXAMPLES, spss: 1, ...params });
    const examples = traces.map(({ traceID, spanSet }) => ({ trace: traceID, ...spanSet.spans[0] }));
    const starts = examples.map(({ startTimeUnixNano }) => msOf(startTimeUnixNano));
    const first = ends[points.findIndex(Boolean)] - step * 1000;
    return [
      el('span.cut', { title: name }, serviceLabel(service ?? '', name)),
      el('a.error', { href: href({ q }), title: text }, text),
      count(total),
      sparkline(points, 'failed'),
      el('time', first <= edges(window)[0] ? 'from the start' : clock(await firstSeen(`${failed} !<< ${q}`, first / 1000, step))),
      el('time', clock(Math.max(...starts, ends[points.findLastIndex(Boolean)] - step * 1000))),
      el(
        'span.links',
        examples.map(({ trace, spanID: span }) =>
          el('a', { href: href({ trace, span }), title: 'Example trace' }, el('code', shortId(trace).slice(0, 6))),
        ),
        el('a', { href: href({ q, panel: 'breakdown' }) }, 'For whom?'),
      ),
    ];
  });
  return { rows, lack: lack || (detailed.lack && `error messages (${detailed.lack})`) };
}
