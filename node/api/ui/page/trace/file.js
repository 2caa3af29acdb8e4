/**
 * The screen of dropped files: their only trace, or a list of them. The node converts a file and stores nothing, so the traces
 * exist in this tab alone.
 */

/** @import { Trace } from './spans.js' */
import { go, href, read } from '../core/url_state.js';
import { ApiError, fetchJson } from '../core/api_client.js';
import { loadSettings } from '../core/settings.js';
import { el, replace, table } from '../core/dom.js';
import { count, counted, duration, idOf, moment, msOf } from '../core/format.js';
import { attempt, partialNotice } from '../components/error_view.js';
import { toTrace } from './spans.js';
import { shownTrace } from './trace.js';

/** The node's limit. A browser that is refused while it uploads does not show the reason. */
const BYTES_MAX = 16 << 20;

/** @type {File[]} */
let files = [];
/** @type {{ traces: Trace[], lack: string } | undefined} */
let converted;
/** Reopens this screen while it is open. @type {(() => unknown) | undefined} */
let reload;

/** Opens the files instead of the earlier ones. @param {File[]} chosen */
export function choose(chosen) {
  [files, converted] = [chosen, undefined];
  if (read().file === '') reload?.();
  go({ file: '' });
}

/** @param {File[]} chosen */
async function convert(chosen) {
  const answers = [];
  for (const file of chosen) {
    if (file.size > BYTES_MAX) throw new ApiError(400, `${file.name} is larger than 16 MiB: compress it, or use vivace import file.`);
    answers.push(await fetchJson('/api/file', {}, file));
  }
  const lacks = answers.map(({ lack }) => lack).filter(Boolean);
  return { traces: answers.flatMap(({ traces }) => traces.map(toTrace)), lack: lacks.join('; ') };
}

/** @param {Trace} trace */
const traceId = ({ spans }) => idOf(spans[0].sent.traceId);

/** @param {Trace} trace */
function row(trace) {
  const { spans, base, end } = trace;
  const { service, name } = spans.find(({ sent }) => !sent.parentSpanId) ?? spans[0];
  const link = el('a', { href: href({ file: traceId(trace) }) }, `${service} ${name}`.trim() || traceId(trace));
  return [link, moment(msOf(base)), duration(end), count(spans.length), count(spans.filter(({ isFailed }) => isFailed).length)];
}

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  /** @type {ReturnType<typeof shownTrace> | undefined} */
  let shown;

  async function show() {
    shown?.close();
    shown = undefined;
    root.classList.remove('trace');
    const chosen = files;
    const names = chosen.map(({ name }) => name).join(', ');
    if (chosen.length === 0) {
      /** @type {HTMLInputElement} */
      const input = el('input', { type: 'file', multiple: true, 'aria-label': 'File', onchange: () => choose([...(input.files ?? [])]) });
      replace(root, el('div.absent', el('h1', 'Drop a file with traces'), el('p', 'It is shown in this tab, and not stored.'), input));
      return;
    }
    replace(root, el('p.absent', `Reading ${names}…`));
    const [result] = await Promise.all([converted ?? convert(chosen), loadSettings()]);
    if (chosen !== files || reload !== load) return;
    converted = result;
    const { traces, lack } = result;
    const trace = traces.length === 1 ? traces[0] : traces.find((each) => traceId(each) === state.file);
    if (trace) {
      root.classList.add('trace');
      const origin = el('span.soft', traces.length > 1 ? el('a', { href: href({ file: '' }) }, names) : names, ', not stored');
      shown = shownTrace(root, context, trace, lack, origin);
      return;
    }
    context.title(names);
    const heads = { Trace: '', Start: '', Duration: 'number', Spans: 'number', Errors: 'number' };
    const heading = el('h1', `${counted(traces.length, 'trace')} in ${names}, not stored`);
    replace(root, heading, partialNotice(lack), table('', heads, traces.map(row)));
  }

  const load = () => attempt(root, show);
  reload = load;
  load();
  return {
    update: () => shown?.update(),
    close() {
      reload = undefined;
      shown?.close();
    },
  };
}
