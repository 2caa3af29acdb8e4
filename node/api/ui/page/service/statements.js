/** Database statements by total time. The node merges those that differ only in their literals. */

/** @import { Numbers } from '../core/counts.js' */
/** @import { Scope } from '../core/scope.js' */
import { attempt } from '../components/error_view.js';
import { panel } from '../components/panel.js';
import { countCell, failures, pagedTable } from '../components/tables.js';
import { fetchJson } from '../core/api_client.js';
import { STATEMENT } from '../core/conventions.js';
import { fetchCounted } from '../core/counts.js';
import { button, el, replace } from '../core/dom.js';
import { count, inSeconds, percent } from '../core/format.js';
import { equals } from '../core/traceql.js';
import { textOf, toTrace } from '../trace/spans.js';

/** @typedef {{ traceID: string, spanID: string, seconds: number }} Example */
/** @typedef {Numbers & { id: string, statement: string, seconds: number, filter: string, slowest?: Example }} Row Without an id, all other statements */

const ROWS = 5;
const STATEMENTS_MAX = 200;
const NUMBERS = ['Total time', 'Share', 'Calls', 'Mean', 'p95', 'Slowest', 'Errors'];
const COLUMNS = { Statement: '', ...Object.fromEntries(NUMBERS.map((name) => [name, 'number'])) };

/** The whole statement of a call, which only its trace has. @param {Example} example */
async function wholeText({ traceID, spanID }) {
  const { trace = {} } = await fetchJson(`/api/v2/traces/${traceID}`, { q: `{ ${equals('span:id', spanID)} }` });
  const texts = toTrace(trace).spans.flatMap(({ sent }) => STATEMENT.map((key) => textOf(sent.attributes, key)));
  return texts.find(Boolean) ?? 'The slowest call does not have the whole statement. Another span of its trace may.';
}

/** @param {() => Promise<Scope>} scopeOf */
export function statementsPanel(scopeOf) {
  const { element, show } = pagedTable('statements', COLUMNS, ROWS, 'None in this window.');
  const note = el('span.soft');
  /** The whole texts that the reader has asked for, by id. They outlast a refresh. @type {Map<string, string>} */
  const whole = new Map();

  /** @param {Row} row */
  function textCell({ id, statement, slowest }) {
    if (!id) return el('span.soft', 'Other statements');
    const code = el('code.value', whole.get(id) ?? statement);
    if (!slowest || !statement.endsWith('…') || whole.has(id)) return code;
    const readAll = () => attempt(code, async () => replace(code, whole.set(id, await wholeText(slowest)).get(id)));
    code.append(' ', button('Read all', readAll, { class: 'more' }));
    return code;
  }

  /** @param {Row} row @param {number} allSeconds @param {Scope} scope */
  function cellsOf(row, allSeconds, scope) {
    const { seconds, slowest } = row;
    const q = `{ ${row.filter} }`;
    return [
      textCell(row),
      inSeconds(seconds),
      percent(seconds / allSeconds || 0),
      countCell(scope, q, row.count),
      inSeconds(seconds / row.count),
      inSeconds(row.p95),
      slowest ? el('a', { href: scope.link({ trace: slowest.traceID, span: slowest.spanID }), title: 'Show its trace' }, inSeconds(slowest.seconds)) : '–',
      failures(scope, q, row),
    ];
  }

  return panel('', [el('div.heading', el('h2', 'Statements, by total time'), note), element], async () => {
    /** @type {{ rows: Row[], rowCount: number, seconds: number, lack: string, scope: Scope }} */
    const { rows, rowCount, seconds, lack, scope } = await fetchCounted('/api/counts', await scopeOf(), { by: 'statement', limit: STATEMENTS_MAX });
    show(rows.map((row) => () => cellsOf(row, seconds, scope)));
    replace(note, rows.length < rowCount && `the ${rows.length} costliest of ${count(rowCount)}`);
    return [lack];
  });
}
