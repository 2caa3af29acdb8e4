/**
 * Reads the prompt and the answer of a model call, and the arguments and result of a tool call, in all dialects. Pure.
 *
 * Content may have any shape. A value that does not parse, because it was truncated or redacted, becomes one message of text.
 */

/** @import { KeyValue, Span } from '../trace/spans.js' */
import { jsonText, parseJson } from '../core/json.js';
import { toPlain } from '../trace/attribute_value.js';
import { firstOf } from './model_calls.js';

/** @typedef {{ role: string, text: string, id?: string, tool?: string }} Message One part of a message. `id` pairs a tool call with its result. */

export const [TOOL_CALL, TOOL_RESULT] = ['tool call', 'tool result'];

const CALL_ID = ['gen_ai.tool.call.id', 'ai.toolCall.id', 'tool.id'];
const ARGUMENTS = [
  'gen_ai.tool.call.arguments',
  'ai.toolCall.args',
  'spring.ai.tool.call.arguments',
  'traceloop.entity.input',
  'input.value',
];
const RESULT = ['gen_ai.tool.call.result', 'ai.toolCall.result', 'spring.ai.tool.call.result', 'traceloop.entity.output', 'output.value'];

/** The value that JSON text encodes; any other value as it is. @param {any} value */
const parsed = (value) => (typeof value === 'string' && /^\s*[[{"]/.test(value) ? (parseJson(value) ?? value) : value);

/** @param {any} value @returns {any[]} */
const listOf = (value) => [value].flat().filter((one) => (one ?? '') !== '');

/** Text as it is, a list of bare text parts joined, and all else as JSON. @param {any} value @returns {string} */
function textOf(value) {
  const texts = listOf(value).map((part) => (Object.keys(typeof part === 'object' ? part : {}).length === 1 ? part.text : undefined));
  if (texts.length > 0 && texts.every((text) => typeof text === 'string')) return texts.join('\n');
  return typeof (value ?? '') === 'string' ? (value ?? '') : jsonText(value);
}

/** @param {any} part */
const idOf = (part) => textOf(part.tool_call_id ?? part.toolCallId ?? part.toolUseId ?? part.tool_use_id ?? part.id);

/** @param {any} call @returns {Message} */
function toolCall(call) {
  const { name, toolName, arguments: given, input, args } = call.function ?? call;
  return {
    role: TOOL_CALL,
    id: idOf(call),
    tool: textOf(name ?? toolName),
    text: textOf(typeof call === 'string' ? call : (given ?? input ?? args)),
  };
}

/** @param {any} part @param {Message} message The role and id of the part's message @returns {Message} */
function fromPart(part, message) {
  const type = textOf(part.type);
  if (part.toolUse || /^tool.(call|use)$/.test(type)) return toolCall(part.toolUse ?? part);
  if (part.toolResult || /^tool.(call_response|result)$/.test(type)) {
    const { response, result, output, content } = part.toolResult ?? part;
    return { role: TOOL_RESULT, id: idOf(part.toolResult ?? part), text: textOf(response ?? result ?? output?.value ?? output ?? content) };
  }
  if (/^(reasoning|thinking)$/.test(type)) return { role: 'reasoning', text: textOf(part.text ?? part.content ?? part.thinking) };
  // Images and files are shown as their JSON.
  return { ...message, text: textOf(/^$|text$/.test(type) ? (part.text ?? part.content ?? part) : part) };
}

/** @param {any} messages A list, or its JSON @param {string} otherwise The role of messages that name none @returns {Message[]} */
function fromList(messages, otherwise) {
  const all = listOf(parsed(messages)).flatMap((item) => {
    const message = item.message ?? item;
    const role = textOf(message.role) || otherwise;
    const base = role === 'tool' ? { role: TOOL_RESULT, id: idOf(message), text: '' } : { role, text: '' };
    const parts = listOf(message.parts ?? message.contents ?? message.content ?? (message.role || message.tool_calls ? [] : message));
    return [
      ...parts.map((part) => fromPart(part.message_content ?? part, base)),
      ...listOf(message.tool_calls).map((call) => toolCall(call.tool_call ?? call)),
    ];
  });
  return all.filter(({ text, tool }) => text || tool);
}

/** Flattened keys have at most this many segments after their prefix. */
const DEPTH_MAX = 12;

/**
 * Rebuilds a list that was flattened into keys such as `llm.input_messages.0.message.role`.
 * @param {Map<string, unknown>} values
 * @param {string} prefix
 */
function unflattened(values, prefix) {
  // Objects have no prototype, since the keys are the sender's.
  const root = Object.create(null);
  for (const [key, value] of values) {
    if (!key.startsWith(prefix) || !/\d/.test(key[prefix.length])) continue;
    const path = key.slice(prefix.length).split('.', DEPTH_MAX);
    const last = path.pop() ?? '';
    let node = root;
    for (const name of path) node = node[name] = isBranch(node[name]) ? node[name] : Object.create(null);
    node[last] = value;
  }
  return withLists(root);
}

/** @param {any} node */
const isBranch = (node) => !!node && !Object.getPrototypeOf(node);

/** Turns objects with only numbered keys into lists. @param {any} node @returns {any} */
function withLists(node) {
  if (!isBranch(node)) return node;
  const keys = Object.keys(node);
  for (const key of keys) node[key] = withLists(node[key]);
  return keys.every((key) => /^\d+$/.test(key)) ? Object.values(node) : node;
}

/** @param {KeyValue[]} attributes @returns {Map<string, any>} */
const valuesOf = (attributes = []) => new Map(attributes.map(({ key = '', value }) => [key, toPlain(value)]));

/** Messages that came as an event each. @param {Span} span @param {RegExp} pattern of event names; captures the role */
function fromEvents({ sent: { events = [] } }, pattern) {
  return events.flatMap(({ name = '', attributes }) => {
    const [isMessage, role = 'assistant'] = pattern.exec(name) ?? [];
    if (!isMessage) return [];
    const values = valuesOf(attributes);
    const content = parsed(values.get('content') ?? values.get('message'));
    const body = parsed(values.get('log.record.body')) ?? { content };
    return fromList([typeof body === 'object' ? Object.assign({ role }, body.message ?? body) : body], role);
  });
}

/** @param {...(() => Message[])} sources */
const firstFound = (...sources) => sources.reduce((found, read) => (found.length > 0 ? found : read()), /** @type {Message[]} */ ([]));

/** @param {Span} call @returns {{ input: Message[], output: Message[] }} */
export function messagesOf(call) {
  const { attributes = [], events = [], droppedAttributesCount } = call.sent;
  const values = valuesOf([...events.flatMap((event) => event.attributes ?? []), ...attributes]);
  /** @param {string} key */
  const get = (key) => values.get(key);
  // An attribute limit drops flattened messages, while OpenInference's raw request and response stay whole.
  /** @param {string} key @param {string} field */
  const raw = (key, field) => (droppedAttributesCount ? listOf(parsed(get(key))?.[field]).filter((one) => (one.message ?? one).role) : []);
  const input = firstFound(
    () => fromList(get('gen_ai.input.messages') ?? get('ai.prompt.messages') ?? raw('input.value', 'messages'), 'prompt'),
    () => fromList(unflattened(values, 'llm.input_messages.'), 'prompt'),
    () => fromList(unflattened(values, 'gen_ai.prompt.'), 'prompt'),
    () => fromEvents(call, /^gen_ai\.(\w+)\.message$/),
    () => fromList(get('gen_ai.prompt') ?? get('input.value'), 'prompt'),
  );
  const content = get('ai.response.text') ?? get('ai.response.object');
  const output = firstFound(
    () => fromList(get('gen_ai.output.messages') ?? raw('output.value', 'choices'), 'assistant'),
    () => fromList({ role: 'assistant', content, tool_calls: parsed(get('ai.response.toolCalls')) }, ''),
    () => fromList(unflattened(values, 'llm.output_messages.'), 'assistant'),
    () => fromList(unflattened(values, 'gen_ai.completion.'), 'assistant'),
    () => fromEvents(call, /^gen_ai\.choice$/),
    () => fromList(get('gen_ai.completion') ?? (call.isFailed ? '' : get('output.value')), 'assistant'),
  );
  return { input: [...fromList(get('gen_ai.system_instructions'), 'system'), ...input], output };
}

/** The content that a tool's own span has. @param {Span} span */
export function toolContentOf(span) {
  const result = firstOf(span, RESULT);
  // Only JSON strings are decoded: an object is shown as it was sent.
  return { id: firstOf(span, CALL_ID), args: firstOf(span, ARGUMENTS), result: result.startsWith('"') ? textOf(parsed(result)) : result };
}
