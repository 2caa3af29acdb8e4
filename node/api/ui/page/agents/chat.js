/** A run as a chat: the view of a trace, and the parts that a conversation shares with it. Messages are only ever text nodes. */

/** @import { Child } from '../core/dom.js' */
/** @import { Row } from '../trace/tree.js' */
/** @import { View, ViewEvents } from '../trace/view_state.js' */
/** @import { Message } from './messages.js' */
/** @import { Usage } from './model_calls.js' */
/** @import { Step } from './steps.js' */
import { serviceLabel } from '../components/colour.js';
import { button, el, hasModifier, set } from '../core/dom.js';
import { count, counted, duration, msOf } from '../core/format.js';
import { runningText } from '../core/running.js';
import { settings } from '../core/settings.js';
import { between, href } from '../core/url_state.js';
import { ALIKE, extentOf } from '../trace/tree.js';
import { openReader } from '../trace/value_reader.js';
import { LLM_CONVERSATION } from './conventions.js';
import { costText, inherited, tokensText, totalUsage } from './model_calls.js';
import { ownUsage } from './running_totals.js';
import { stepReader } from './steps.js';

/** Characters shown of what user and model say, and of other messages. The reader shows the rest. */
const [DIALOGUE_CHARS_MAX, OTHER_CHARS_MAX] = [2000, 300];
/** Spans listed below a tool call. */
const BELOW_MAX = 8;
const INDENTS_MAX = 6;
/** Models without a price that are named. */
const UNPRICED_MAX = 20;
/** A trace's conversation is searched this long before and after it. */
const CONVERSATION_MS = 86_400_000;

/** @param {Usage} usage */
export function usageText(usage) {
  const cached = usage.cached > 0 ? `, ${count(usage.cached)} cached` : '';
  const written = usage.written > 0 ? `, ${count(usage.written)} written to the cache` : '';
  return tokensText(usage) && `tokens ${tokensText(usage)}${cached}${written} · cost ${costText(usage)}`;
}

/** @param {string[]} models */
export function unpricedNotice(models) {
  const named = models.slice(0, UNPRICED_MAX).map((model) => model.slice(0, OTHER_CHARS_MAX));
  const more = models.length > UNPRICED_MAX ? ` and ${count(models.length - UNPRICED_MAX)} more` : '';
  return models.length > 0 && el('p.warning', `No price for ${named.join(', ')}${more}. Set prices in `, el('code', 'limits.defaults.prices'), '.');
}

/** @param {Row[]} calls */
export function droppedNotice(calls) {
  /** @param {'droppedAttributesCount' | 'droppedEventsCount'} field @param {string} what @param {string} variable */
  const notice = (field, what, variable) => {
    const { length } = calls.filter(({ span }) => span.sent[field]);
    const text = `${counted(length, 'model call')} lost ${what} to a limit, so tokens or messages may be missing. In the SDK, set `;
    const limit = el('code', `limits.defaults.${what}_max`);
    return length > 0 && el('p.partial', text, el('code', `${variable}=10000`), '. The node’s own limit is ', limit, '.');
  };
  return [
    notice('droppedAttributesCount', 'attributes', 'OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT'),
    notice('droppedEventsCount', 'events', 'OTEL_SPAN_EVENT_COUNT_LIMIT'),
  ];
}

/** @param {string} conversation @param {number} unixMs The start of one of its traces */
export const conversationHref = (conversation, unixMs) =>
  href({ conversation, ...between(unixMs - CONVERSATION_MS, unixMs + CONVERSATION_MS) });

/** Tokens, cost and conversation for the head of a trace. @param {View} view @param {boolean} isStored */
export function runFacts({ calls, rows, trace }, isStored) {
  const usage = totalUsage([...calls.values()]);
  const conversations = inherited(rows, LLM_CONVERSATION);
  const conversation = isStored && [...calls.keys()].map((row) => conversations.get(row)).find(Boolean);
  return [
    el('span', counted(calls.size, 'model call')),
    el('span', usageText(usage)),
    conversation && el('a', { href: conversationHref(conversation, msOf(trace.base)) }, 'Whole conversation'),
    unpricedNotice(usage.unpriced),
  ];
}

/** A long message keeps both ends, since a prompt's question is often last. @param {Message} message */
function messageView({ role, tool, text }) {
  const isDialogue = role === 'user' || role === 'assistant';
  const max = isDialogue ? DIALOGUE_CHARS_MAX : OTHER_CHARS_MAX;
  const more = () => button(`Read all ${count(text.length)} characters`, () => openReader(role, text), { class: 'more' });
  return el(
    `div.chat-message.${isDialogue ? role : ''}`,
    el('span.soft.cut', role),
    el(
      `p.${isDialogue ? '' : 'value'}`,
      { dir: 'auto' },
      tool && el('b', `${tool} `),
      text.length > max ? [text.slice(0, max / 2), el('b.warning', ' […] '), text.slice(-max / 2), ' ', more()] : text,
    ),
  );
}

/** Earlier turns, which end with the model's last answer, are folded. @param {Message[]} messages */
function promptView(messages) {
  const earlier = messages.slice(0, -1).findLastIndex(({ role }) => role === 'assistant') + 1;
  const views = messages.map(messageView);
  return [
    earlier > 0 && el('details', el('summary.soft', counted(earlier, 'earlier message')), views.slice(0, earlier)),
    views.slice(earlier),
  ];
}

/** @param {Step} step @param {(row: Row, label: Child) => Child} link Makes the control that opens a span */
export function stepView({ row, model, tool, depth, input, output, below }, link) {
  const { span } = row;
  /** @param {number} levels */
  const indent = (levels) => ({ style: { 'margin-left': `${Math.min(levels, INDENTS_MAX) * 12}px` } });
  const head = el(
    'div.chat-message',
    el('span.soft', model ? 'model' : 'tool'),
    el(
      'div.facts',
      link(row, el('b', model || tool)),
      el('span', span.soFar === undefined ? duration(span.duration) : runningText(span.soFar)),
      model && el('span.soft', usageText(ownUsage(row, settings.prices))),
      span.isFailed && el('span.error', `! ${span.sent.status?.message?.slice(0, OTHER_CHARS_MAX) || 'Failed'}`),
    ),
  );
  // Failed spans are listed first, and then the longest.
  const ranked = below.map((each) => ({ each, took: extentOf(each).took }));
  ranked.sort((a, b) => Number(b.each.span.isFailed) - Number(a.each.span.isFailed) || b.took - a.took);
  const listed = ranked.slice(0, BELOW_MAX).sort((a, b) => a.each.at - b.each.at);
  const items = listed.map(({ each, took }) =>
    el(
      'li.facts',
      indent(each.depth - row.depth - 1),
      link(each, serviceLabel(each.span.service, `${each.kind === ALIKE ? `${count(each.size - 1)} × ` : ''}${each.span.name}`)),
      duration(took),
      each.span.isFailed && el('span.error', '! Failed'),
    ),
  );
  const rest = below.length > BELOW_MAX && el('li.soft', `${count(below.length - BELOW_MAX)} more in the timeline`);
  return el(
    `li.step.${model ? '' : 'tool'}`,
    indent(depth),
    model ? [promptView(input), head] : [head, input.map(messageView)],
    items.length > 0 && el('div.chat-message', el('span.soft', 'spans'), el('ol', items, rest)),
    output.map(messageView),
  );
}

/** @param {Step[]} steps */
export const noContentNotice = (steps) =>
  !steps.some(({ model, input, output }) => model && input.length + output.length > 0) &&
  el(
    'p.soft',
    'No messages: they were not recorded, or are hidden. OpenTelemetry records them with ',
    el('code', 'OTEL_INSTRUMENTATION_GENAI_CAPTURE_MESSAGE_CONTENT'),
    '; as log records they need ',
    el('code', 'receivers.log_events'),
    '.',
  );

/** Up and down move between steps, and Enter opens the details. @param {View} view @param {ViewEvents} on */
export function chat(view, on) {
  const steps = stepReader()(view.rows);
  const items = steps.map((step) => stepView(step, (row, label) => button(label, () => on.select(row), { class: 'link cut' })));
  /** The innermost step that contains the selected span; -1 without one. */
  const current = () => steps.findLastIndex(({ row }) => row.at <= view.selected.at && view.selected.at < row.at + row.size);

  /** @param {KeyboardEvent} event */
  function onkeydown(event) {
    const to = { ArrowDown: current() + 1, ArrowUp: current() - 1, Home: 0, End: steps.length - 1 }[event.key] ?? -1;
    if (hasModifier(event)) return;
    if (steps[to]) {
      items[to].focus({ preventScroll: true });
      on.select(steps[to].row);
    } else if (event.key === 'Enter' && !document.activeElement?.matches('button, summary')) on.enter();
    else return;
    event.preventDefault();
  }

  const element = el('section.chat', { tabindex: 0, 'aria-label': 'Chat', onkeydown }, noContentNotice(steps), el('ol', items));
  return {
    element,
    draw() {
      const found = new Set(view.found);
      items.forEach((item, at) => item.classList.toggle('has-text', found.has(steps[at].row)));
    },
    select() {
      const selected = items[current()];
      for (const item of items) set(item, { tabindex: -1, 'aria-current': item === selected ? 'step' : null });
      selected?.scrollIntoView({ block: 'nearest' });
    },
    close() {},
  };
}
