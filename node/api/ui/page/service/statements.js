/** A service's database statements by total time. Those that differ only in their literals are one. */

/** @import { Series } from '../core/metrics.js' */
/** @import { Window } from '../core/url_state.js' */
import { attempt } from '../components/error_view.js';
import { pagedTable, shareLink } from '../components/tables.js';
import { fetchJson } from '../core/api_client.js';
import { ofSpan, STATEMENT } from '../core/conventions.js';
import { button, el, replace } from '../core/dom.js';
import { count, inSeconds, percent } from '../core/format.js';
import { failedOf, firstLabel, total } from '../core/metrics.js';
import { FAILURE, measure } from '../core/requests.js';
import { escapeRegex, literal, withFilter } from '../core/traceql.js';
import { href } from '../core/url_state.js';
import { textOf, toTrace } from '../trace/spans.js';

const FIELDS = ofSpan(STATEMENT);
const LITERALS = /'(?:[^']|'')*'|(?<![\w$])\d+(?:\.\d+)?\b/g;
const LITERAL_PATTERN = "('([^']|'')*'|[0-9.]+|[?])";
/** The node cuts values in metrics at 2 KiB, so a longer text is known only by this many bytes. */
const KNOWN_BYTES = 2000;
/** The statements with the most time that are listed before they are merged. */
const STATEMENTS_MAX = 5000;

/** @param {Series} series */
const shapeOf = ({ labels }) => firstLabel(labels, FIELDS)[1].replace(LITERALS, '?');

/** @param {string} text */
const knownPart = (text) => text.slice(0, new TextEncoder().encodeInto(text, new Uint8Array(KNOWN_BYTES)).read);

/**
 * The statement with the most time comes first. Pure.
 * @param {Series[]} times Sums of durations
 * @param {Series[]} counts By `span:failed`
 */
export function groupStatements(times, counts) {
  const calls = Map.groupBy(counts, shapeOf);
  const all = Array.from(Map.groupBy(times, shapeOf), ([shape, own]) => {
    const named = own.map(({ labels }) => firstLabel(labels, FIELDS));
    const isOne = named.every(([, text]) => text === named[0][1]);
    const known = knownPart(named[0][1]);
    const isCut = known !== named[0][1];
    const text = isOne ? known : known.replace(LITERALS, '?');
    const pattern = (isOne ? [text] : text.split('?')).map(escapeRegex).join(LITERAL_PATTERN);
    const test = isOne && !isCut ? `= ${literal(text)}` : `=~ ${literal(`(?s)${pattern}${isCut ? '.*' : ''}`)}`;
    const condition = `(${[...new Set(named.map(([field]) => `${field} ${test}`))].join(' || ')})`;
    const counted = calls.get(shape) ?? [];
    return { text, isCut, condition, seconds: total(own), calls: total(counted), errors: total(failedOf(counted)) };
  });
  return all.sort((a, b) => b.seconds - a.seconds);
}

/** The whole statement of a match, which only its trace has. @param {string} q @param {Window} window */
async function wholeText(q, { params }) {
  const { traces: [found] = [] } = await fetchJson('/api/search', { q, limit: 1, spss: 1, ...params });
  const answer = found && (await fetchJson(`/api/v2/traces/${found.traceID}`, { q: `{ span:id = "${found.spanSet.spans[0].spanID}" }` }));
  const texts = toTrace(answer?.trace ?? {}).spans.flatMap(({ sent }) => STATEMENT.map((key) => textOf(sent.attributes, key)));
  return texts.find(Boolean) ?? 'No trace with this statement is in the window any more.';
}

/** @param {string} spans A filter @param {ReturnType<typeof import('../overview/live_screen.js').liveScreen>['scanning']} scanning */
export function statementsPanel(spans, scanning) {
  const heads = { Statement: '', 'Total time': 'number', Share: 'number', Calls: 'number', Mean: 'number', Errors: 'number' };
  const { element, show } = pagedTable('statements', heads, 5, 'None in this window.');
  const called = withFilter(spans, 'span:role = "call"');
  const filter = withFilter(called, `(${FIELDS.map((field) => `${field} != nil`).join(' || ')})`);
  /** The whole texts that the reader has asked for, which outlast a refresh. @type {Map<string, string>} */
  const whole = new Map();
  return scanning('', 'Statements, by total time', element, async (part) => {
    const stages = [`sum_over_time(duration) by (${FIELDS}) | topk(${STATEMENTS_MAX})`, `count_over_time() by (${FIELDS}, span:failed)`];
    const [times, counts] = await Promise.all(stages.map((stage) => measure(`${filter} | ${stage}`, part)));
    await show(
      groupStatements(times.series, counts.series).map(({ text, isCut, condition, seconds, calls, errors }) => () => {
        const q = withFilter(called, condition);
        const code = el('code.value', whole.get(q) ?? text);
        const readAll = () => attempt(code, async () => replace(code, whole.set(q, await wholeText(q, part)).get(q)));
        if (isCut && !whole.has(q)) code.append('… ', button('Read all', readAll, { class: 'more' }));
        return [
          code,
          inSeconds(seconds),
          percent(seconds / total(times.series) || 0),
          el('a', { href: href({ q }), title: 'Their spans' }, count(calls)),
          inSeconds(seconds / calls),
          shareLink(errors / calls, withFilter(q, FAILURE)),
        ];
      }),
    );
    const isCut = times.series.length >= STATEMENTS_MAX;
    return [times.lack, counts.lack, isCut ? `the times are those of the ${count(STATEMENTS_MAX)} costliest statements` : ''];
  });
}
