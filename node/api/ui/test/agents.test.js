import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { answer } from './traces.js';
import { countedCalls } from '../page/agents/duplicates.js';
import { messagesOf } from '../page/agents/messages.js';
import { costText, modelOf, totalUsage, usageOf } from '../page/agents/model_calls.js';
import { ownTokens } from '../page/agents/running_totals.js';
import { stepReader } from '../page/agents/steps.js';
import { toTrace } from '../page/trace/spans.js';
import { ALIKE, toRows } from '../page/trace/tree.js';

const pairs = (values) =>
  Object.entries(values).map(([key, value]) => ({
    key,
    value:
      typeof value === 'number' ? { intValue: String(value) } : { stringValue: typeof value === 'string' ? value : JSON.stringify(value) },
  }));
const span = (values, more) => ({ sent: { attributes: pairs(values), ...more } });
const withEvents = (...events) =>
  span({}, { events: events.map(([name, values]) => ({ name: `gen_ai.${name}`, attributes: pairs(values) })) });
const lines = ({ input, output }) =>
  [...input, ...output].map(({ role, id, tool, text }) => [role, id, tool, text].filter(Boolean).join(' '));

/** A root with a span for each set of attributes. `parent` is the index of another one. */
function run(...all) {
  const children = all.map(({ parent = 'r' }, at) => `${at} ${parent} app step ${at + 1}-${at + 2}`);
  const { spans } = toTrace(answer([...children, 'r - app run 0-99'].join('\n')));
  all.forEach((values, at) => (spans[at].sent.attributes = pairs(values)));
  return toRows(spans);
}
const call = (input, ...output) => ({ 'gen_ai.request.model': 'm', 'gen_ai.input.messages': input, 'gen_ai.output.messages': output });
const user = (content) => ({ role: 'user', content });
const assistant = (content) => ({ role: 'assistant', content });
const ASKED = { role: 'assistant', tool_calls: [{ id: 'c', function: { name: 'find', arguments: '{"n":1}' } }] };
const FOUND = { role: 'tool', tool_call_id: 'c', content: 'found' };
const TOOL = { 'gen_ai.tool.name': 'find' };
const LOOP = { 'gen_ai.operation.name': 'framework', 'spring.ai.advisor.name': 'call' };

test('a span that repeats the model of its children is no model call', () => {
  for (const [values, model] of [
    [{ 'gen_ai.operation.name': 'invoke_agent', 'gen_ai.request.model': 'm' }, ''],
    [{ 'ai.operationId': 'ai.generateText', 'ai.model.id': 'm' }, ''],
    [{ 'ai.operationId': 'ai.generateText.doGenerate', 'ai.model.id': 'm' }, 'm'],
    [{ 'openinference.span.kind': 'LLM' }, 'unknown'],
    [{ 'gen_ai.response.model': 'm-1', 'gen_ai.request.model': 'm' }, 'm'],
  ])
    assert.equal(modelOf(span(values)), model);
});

test('the first matching price counts, and a model without one is never free', () => {
  const prices = [
    { model: 'a.1*', input: 2, output: 10, cached_input: 1 },
    { model: 'a*', input: 4, output: 10 },
  ];
  const tokens = { 'ai.usage.inputTokens': '1000', 'ai.usage.outputTokens': 100, 'ai.usage.cachedInputTokens': 400 };
  const all = ['a.1-mini', 'ax1', 'ba'].map((model) => usageOf(span({ 'ai.model.id': model, ...tokens }), prices));
  assert.deepEqual([...all, totalUsage(all)].map(costText), ['0.0026', '0.005', 'unknown', '≥ 0.0076']);
  assert.deepEqual(totalUsage(all).unpriced, ['ba']);
});

const PARTS = {
  'gen_ai.input.messages': [
    {
      role: 'user',
      parts: [
        { type: 'text', content: 'hi' },
        { type: 'tool_call_response', id: 'c', response: 'found' },
      ],
    },
  ],
  'gen_ai.output.messages': [{ role: 'assistant', parts: [{ type: 'tool_call', id: 'c', name: 'find', arguments: { n: 1 } }] }],
};
const DIALECTS = {
  OpenTelemetry: span(PARTS),
  'one event': withEvents(['client.inference.operation.details', PARTS]),
  'log records': withEvents(
    ['user.message', { 'log.record.body': { content: 'hi' } }],
    ['tool.message', { 'log.record.body': { id: 'c', content: 'found' } }],
    ['choice', { 'log.record.body': { message: ASKED } }],
  ),
  Strands: withEvents(
    ['user.message', { content: [{ text: 'hi' }] }],
    ['tool.message', { content: [{ toolResult: { toolUseId: 'c', content: [{ text: 'found' }] } }] }],
    ['choice', { message: [{ toolUse: { toolUseId: 'c', name: 'find', input: { n: 1 } } }] }],
  ),
  OpenInference: span({
    'llm.input_messages.10.message.role': 'tool',
    'llm.input_messages.10.message.tool_call_id': 'c',
    'llm.input_messages.10.message.content': 'found',
    'llm.input_messages.2.message.role': 'user',
    'llm.input_messages.2.message.contents.0.message_content.text': 'hi',
    'llm.output_messages.0.message.tool_calls.0.tool_call.id': 'c',
    'llm.output_messages.0.message.tool_calls.0.tool_call.function.name': 'find',
    'llm.output_messages.0.message.tool_calls.0.tool_call.function.arguments': { n: 1 },
  }),
  'OpenInference with dropped attributes': span(
    {
      'llm.input_messages.0.message.content': 'hi',
      'input.value': { messages: [user('hi'), FOUND] },
      'output.value': { choices: [{ message: ASKED }] },
    },
    { droppedAttributesCount: 7 },
  ),
  Vercel: span({
    'ai.prompt.messages': [user('hi'), { role: 'tool', content: [{ type: 'tool-result', toolCallId: 'c', output: { value: 'found' } }] }],
    'ai.response.toolCalls': [{ toolCallId: 'c', toolName: 'find', input: '{"n":1}' }],
  }),
};
for (const [name, one] of Object.entries(DIALECTS))
  test(`messages of ${name}`, () =>
    assert.deepEqual(lines(messagesOf(one)), ['user hi', 'tool result c found', 'tool call c find {"n":1}']));

test('truncated and malformed content is text', () => {
  const read = (values) => lines(messagesOf(span(values)));
  assert.deepEqual(read({ 'gen_ai.input.messages': '[{"ro … d"}]', 'ai.response.toolCalls': '[{"to' }), [
    'prompt [{"ro … d"}]',
    'tool call [{"to',
  ]);
  assert.deepEqual(read(call([null, 7, { role: 1, parts: [null, { type: 'uri' }] }])), ['prompt 7', '1 {"type":"uri"}']);
  read({ 'llm.input_messages.0': 'a', 'llm.input_messages.0.__proto__.polluted': 'b' });
  assert.equal({}.polluted, undefined);
});

test('a tool call takes its arguments and result from the messages around it', () => {
  const [first, second] = [call([user('hi')], ASKED), call([user('hi'), ASKED, FOUND], assistant('done'))];
  const steps = stepReader()(run(first, TOOL, { parent: 1 }, second));
  assert.deepEqual(steps.map(lines), [['user hi'], ['arguments {"n":1}', 'result found'], ['assistant done']]);
  assert.equal(steps[1].below.length, 1);
  const withoutSpan = stepReader()(run(first, second)).flatMap(lines);
  assert.deepEqual(withoutSpan, ['user hi', 'tool call c find {"n":1}', 'tool result c found', 'assistant done']);
});

test('later traces omit the history, but not a message that is said again', () => {
  const stepsOf = stepReader();
  const turn = (input, text) => stepsOf(run(call(input, assistant(text)))).flatMap(lines);
  assert.deepEqual(turn([user('yes')], 'a'), ['user yes', 'assistant a']);
  assert.deepEqual(turn([user('yes'), assistant('a'), user('yes')], 'b'), ['user yes', 'assistant b']);
  assert.deepEqual(turn([assistant('b'), user('yes')], 'b'), ['user yes', 'assistant b']);
});

test('no group contains a step or reaches across one', () => {
  const groups = (...all) => run(...all).filter(({ kind }) => kind === ALIKE).length;
  assert.equal(groups(...Array.from({ length: 6 }, () => [call([]), TOOL, {}]).flat()), 0);
  assert.equal(groups(call([]), {}, {}, {}, {}, {}, call([])), 1);
});

test('the page counts the same calls as the node', () => {
  const cases = readFileSync(new URL('../../../base/model/testdata/duplicate_calls.txt', import.meta.url), 'utf8');
  const keys = ['request.model', 'usage.input_tokens', 'usage.output_tokens', 'usage.cache_read.input_tokens', 'response.id'];
  for (const text of cases.trim().split('\n\n').slice(1)) {
    const [title, ...all] = text.split('\n').map((line) => line.split(' '));
    const { spans } = toTrace(answer(all.map(([id, parent, start, end]) => `${id} ${parent} app ${id} ${start}-${end}`).join('\n')));
    all.forEach((words, at) => {
      const values = words.slice(4, 9).flatMap((word, nth) => (word === '-' ? [] : [[`gen_ai.${keys[nth]}`, word]]));
      const [model, provider] = words[4]?.split('/').toReversed() ?? [];
      if (provider) values.push(['gen_ai.request.model', model], ['gen_ai.system', provider]);
      spans[at].sent.attributes = pairs({ tool: TOOL, loop: LOOP }[model] ?? Object.fromEntries(values));
    });
    const counted = [...countedCalls(toRows(spans)).keys()].map((row) => [row.span.name, ...ownTokens(row).slice(0, 2)]);
    const calls = all.filter((words) => words.length >= 9 && words[9] !== 'duplicate');
    const tokens = (words) => (words[9] === 'own' ? words.slice(10) : words.slice(5, 7)).map((count) => Number(count) || 0);
    const expected = calls.map((words) => [words[0], ...tokens(words)]);
    assert.deepEqual(counted, expected, title.join(' '));
  }
});

test('a call shows the messages of its duplicate', () => {
  const rows = run(call([user('Hi')], assistant('Hello')), { 'gen_ai.request.model': 'm', parent: 0 });
  assert.deepEqual(stepReader()(rows).map(lines), [['user Hi', 'assistant Hello']]);
});

test('cache writes are input with a price of their own', () => {
  const tokens = { 'gen_ai.usage.input_tokens': 900, 'gen_ai.usage.cache_creation.input_tokens': 100 };
  const prices = [{ model: 'm', input: 1e6, output: 0, cache_write: 2e6 }];
  const cost = (provider) => usageOf(span({ 'gen_ai.request.model': 'm', 'gen_ai.system': provider, ...tokens }), prices).cost;
  assert.deepEqual(['anthropic', 'aws.bedrock'].map(cost), [1000, 1100]);
});
