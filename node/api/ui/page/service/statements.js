/** Database statements by total time. The node merges those that differ only in their literals. */

/** @import { Window } from '../core/url_state.js' */
import { attempt } from '../components/error_view.js';
import { scanPanel } from '../components/scan_panel.js';
import { pagedTable, shareLink } from '../components/tables.js';
import { fetchJson } from '../core/api_client.js';
import { STATEMENT } from '../core/conventions.js';
import { button, el, replace } from '../core/dom.js';
import { count, inSeconds, percent } from '../core/format.js';
import { failedOf, keyOf, total } from '../core/metrics.js';
import { FAILURE, measure } from '../core/requests.js';
import { equals, labelIs, withFilter } from '../core/traceql.js';
import { href } from '../core/url_state.js';
import { textOf, toTrace } from '../trace/spans.js';

const TEXT = 'span:statement';
/** Links name a statement by its hash, because proxies refuse long URLs. */
const ID = 'span:statementID';
const STATEMENTS_MAX = 500;
/** A call may have its statement from another span, such as the one that prepared it. */
const HAS_STATEMENT = `${ID} != nil`;
const COLUMNS = { Statement: '', 'Total time': 'number', Share: 'number', Calls: 'number', Mean: 'number', Errors: 'number' };

/** The whole statement of a match, which only its trace has. @param {string} q @param {Window} window */
async function wholeText(q, { params }) {
  const { traces: [found] = [] } = await fetchJson('/api/search', { q, limit: 1, spss: 1, ...params });
  const answer = found && (await fetchJson(`/api/v2/traces/${found.traceID}`, { q: `{ ${equals('span:id', found.spanSet.spans[0].spanID)} }` }));
  const texts = toTrace(answer?.trace ?? {}).spans.flatMap(({ sent }) => STATEMENT.map((key) => textOf(sent.attributes, key)));
  return texts.find(Boolean) ?? 'No span with the whole statement was found in this window.';
}

/** @param {string} spans A filter @param {() => Promise<import('../components/scan_panel.js').Scope>} scopeOf */
export function statementsPanel(spans, scopeOf) {
  const { element, show } = pagedTable('statements', COLUMNS, 5, 'None in this window.');
  const called = withFilter(spans, 'span:role = "call"');
  /** The whole texts that the reader has asked for, which outlast a refresh. @type {Map<string, string>} */
  const whole = new Map();

  /** @param {string} text @param {string} q @param {Window} part */
  function textCell(text, q, part) {
    const code = el('code.value', whole.get(q) ?? text);
    const readAll = () => attempt(code, async () => replace(code, whole.set(q, await wholeText(q, part)).get(q)));
    if (text.endsWith('…') && !whole.has(q)) code.append(' ', button('Read all', readAll, { class: 'more' }));
    return code;
  }

  return scanPanel('', 'Statements, by total time', element, scopeOf, async (part, isPart) => {
    const filter = withFilter(called, HAS_STATEMENT);
    const times = await measure(`${filter} | sum_over_time(duration) by (${ID}, ${TEXT}) | topk(${STATEMENTS_MAX})`, part);
    const counts = times.series.length > 0 ? await measure(`${filter} | count_over_time() by (${ID}, span:failed)`, part) : times;
    const countsById = Map.groupBy(counts.series, keyOf(ID));
    const costliest = times.series.toSorted((a, b) => (b.value ?? 0) - (a.value ?? 0));
    await show(
      costliest.map(({ labels, value: seconds = 0 }) => () => {
        const q = withFilter(called, labelIs(ID, labels[ID]));
        const calls = countsById.get(labels[ID]) ?? [];
        return [
          textCell(labels[TEXT] ?? '', q, part),
          inSeconds(seconds),
          percent(seconds / total(costliest) || 0),
          el('a.count', { href: href({ q, ...(isPart && part.params) }), title: 'Show spans' }, count(total(calls))),
          inSeconds(seconds / total(calls)),
          shareLink(total(failedOf(calls)) / total(calls), withFilter(q, FAILURE)),
        ];
      }),
    );
    const isCut = costliest.length >= STATEMENTS_MAX;
    return [times.lack, counts.lack, isCut ? `the shares are those of the ${count(STATEMENTS_MAX)} costliest statements` : ''];
  });
}
