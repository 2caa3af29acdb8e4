/** The screen of a conversation: its traces as one chat, oldest first. Traces are large, so one is fetched and drawn at a time. */

/** @import { Child } from '../core/dom.js' */
/** @import { Row } from '../trace/tree.js' */
import { serviceLabel } from '../components/colour.js';
import { nearest, nothingIn } from '../components/empty_state.js';
import { attempt, partialNotice } from '../components/error_view.js';
import { fetchJson, fetchTrace } from '../core/api_client.js';
import { el, replace } from '../core/dom.js';
import { clock, counted, msOf } from '../core/format.js';
import { loadSettings, settings } from '../core/settings.js';
import { thinningNote } from '../core/thinning.js';
import { allowed, rangeNote } from '../core/time_range.js';
import { equals, withFilter } from '../core/traceql.js';
import { href, windowOf } from '../core/url_state.js';
import { toTrace } from '../trace/spans.js';
import { toRows } from '../trace/tree.js';
import { rowId } from '../trace/view_state.js';
import { droppedNotice, noContentNotice, stepView, unpricedNotice, usageText } from './chat.js';
import { LLM_CONVERSATION, LLM_USER } from './conventions.js';
import { inherited, MODEL_CALLS, totalUsage } from './model_calls.js';
import { ownUsage } from './running_totals.js';
import { stepReader } from './steps.js';

const TRACES_MAX = 100;

/** A trace beyond the node's limits becomes a notice, so that later traces are still shown. @param {import('../core/api_client.js').ApiError} error */
const skipTooLarge = (error) => (error.status === 422 ? { lack: error.message } : Promise.reject(error));

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const id = state.conversation ?? '';
  const window = windowOf(state);
  const q = withFilter(MODEL_CALLS, equals('llm:conversation', id));
  const [problems, head, body] = [el('div.problems'), el('div.trace-head'), el('div.chat')];
  replace(root, problems, head, body);
  context.title(`Conversation ${id}`);

  attempt(problems, async () => {
    replace(body, el('p.absent', 'Loading the conversation…'));
    await loadSettings();
    /** @type {{ traces?: any[], lack: string }} */
    const { traces = [], lack } = await fetchJson('/api/search', { q, limit: TRACES_MAX, spss: 1, ...allowed(window, 'search').params });
    replace(problems, partialNotice(lack, traces.length < TRACES_MAX ? '' : `only the newest ${TRACES_MAX} traces of the window`));
    if (traces.length === 0) {
      const link = await nearest(q);
      replace(body, el('div.nothing', nothingIn(window), link && el('p', 'The newest trace of this conversation is from ', link)));
      return;
    }
    replace(body, el('p.soft', thinningNote(window), rangeNote('Traces', window, 'search')));
    traces.sort((a, b) => Number(a.startTimeUnixNano ?? 0) - Number(b.startTimeUnixNano ?? 0));
    const stepsOf = stepReader();
    let [usage, user] = [totalUsage([]), ''];
    for (const [at, { traceID: trace, startTimeUnixNano }] of traces.entries()) {
      const answer = await fetchTrace(trace).catch(skipTooLarge);
      const rows = toRows(toTrace(answer.trace ?? {}).spans);
      // One trace may serve several conversations.
      const conversations = inherited(rows, LLM_CONVERSATION);
      const steps = stepsOf(rows.filter((row) => [id, ''].includes(conversations.get(row) ?? '')));
      const calls = steps.flatMap(({ model, row }) => (model ? row : []));
      usage = totalUsage([usage, ...calls.map((row) => ownUsage(row, settings.prices))]);
      user ||= inherited(rows, LLM_USER).get(calls[0]) ?? '';
      /** @param {Row} row @param {Child} label */
      const link = (row, label) => el('a', { href: href({ trace, span: rowId(row) }) }, label);
      const items = steps.map((step) => stepView(step, link));
      const title = el(
        'h2',
        el('time', clock(msOf(startTimeUnixNano))),
        rows[0] && link(rows[0], serviceLabel(rows[0].span.service, rows[0].span.name)),
      );
      body.append(
        el(
          'section',
          at === 0 && steps.length > 0 && noContentNotice(steps),
          title,
          partialNotice(answer.lack),
          droppedNotice(calls),
          el('ol', items),
        ),
      );
      replace(
        head,
        el('h1.cut', `Conversation ${id}`),
        !!user && el('span.cut', `user ${user}`),
        el('a', { href: href({ q }) }, at + 1 < traces.length && `${at + 1} of `, counted(traces.length, 'trace')),
        el('span', usageText(usage)),
        unpricedNotice(usage.unpriced),
      );
    }
    context.announce(counted(traces.length, 'trace'));
  });
}
