/** Tests that the work of each view grows in proportion to a trace of any shape, and that no span is lost. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import test from 'node:test';

import { assertLinear } from './work.js';

const { countedCalls } = await import('../page/agents/duplicates.js');
const { inherited, priceOf } = await import('../page/agents/model_calls.js');
const { stepReader } = await import('../page/agents/steps.js');
const { pairs } = await import('../page/compare/span_pairs.js');
const { unusualRows } = await import('../page/trace/baseline.js');
const { criticalPath } = await import('../page/trace/critical_path.js');
const { findText, firstFailure } = await import('../page/trace/find.js');
const { toLanes } = await import('../page/trace/flame.js');
const { follow } = await import('../page/trace/linked_traces.js');
const { toTrace } = await import('../page/trace/spans.js');
const { byOperation } = await import('../page/trace/statistics.js');
const { SPAN, toRows } = await import('../page/trace/tree.js');

/** Growth shows in a small trace too, but only a large one overflows the stack of a recursive walk. */
const sizeOf = (shape) => (shape === 'deep' ? 20_000 : 2000);

/** The id and the parent's id of each span. @type {Record<string, (at: number, count: number) => [number, number?]>} */
const SHAPES = {
  deep: (at) => [at, at > 0 ? at - 1 : undefined],
  wide: (at) => [at, at > 0 ? 0 : undefined],
  comb: (at) => [at, at > 1 ? at - 2 + (at % 2) : undefined],
  'same-id': () => [0, 0],
  orphaned: (at) => [at, -1 - at],
  cyclic: (at, count) => [at, (at + count - 1) % count],
};

const attributesOf = (values) => Object.entries(values).map(([key, stringValue]) => ({ key, value: { stringValue } }));

/** @param {(at: number) => object} [more] Further fields of a span */
function traceOf(shape, count, more = () => ({})) {
  const spans = Array.from({ length: count }, (_, at) => {
    const [id, parent] = SHAPES[shape](at, count);
    return {
      traceId: btoa('first'),
      spanId: btoa(id),
      parentSpanId: parent === undefined ? undefined : btoa(parent),
      name: `op${at % 7}`,
      startTimeUnixNano: String(1e9 + at),
      endTimeUnixNano: String(2e9 - at),
      attributes: [{ key: 'span:criticalPath', value: { arrayValue: { values: [{ intValue: '0' }, { intValue: '1' }] } } }],
      ...more(at),
    };
  });
  return toTrace({ resourceSpans: [{ scopeSpans: [{ spans }] }] });
}

const plainRows = ({ spans }) => toRows(spans, { isPlain: true });

/** Model calls that ask for a tool which never runs, between runs of a tool that nobody asked for. */
function agentStep(at) {
  const tool_calls = [{ id: `asked${at}`, function: { name: 'asked' } }];
  const call = {
    'gen_ai.request.model': 'm',
    'gen_ai.response.id': `${at}`,
    'gen_ai.input.messages': JSON.stringify([{ role: 'tool', tool_call_id: `unknown${at}`, content: 'x' }]),
    'gen_ai.output.messages': JSON.stringify([{ role: 'assistant', tool_calls }]),
  };
  return { attributes: attributesOf(at % 2 ? call : { 'gen_ai.tool.name': 'run' }) };
}

for (const shape of Object.keys(SHAPES)) {
  test(`timeline, critical path, statistics and find of a ${shape} trace`, () =>
    assertLinear(sizeOf(shape), (count) => {
      const { spans } = traceOf(shape, count);
      return () => {
        const rows = toRows(spans);
        const own = rows.filter(({ kind }) => kind === SPAN);
        const operations = byOperation({ rows, path: criticalPath(rows) });
        const listed = operations.reduce((sum, one) => sum + one.spans, 0);
        assert.deepEqual([own.length, listed, findText(rows, 'op').length], [count, count, count]);
        assert.ok(rows.every((row) => row.children.every(({ parent }) => parent === row)));
        assert.ok(firstFailure(own));
        unusualRows(rows, new Map());
      };
    }));

  test(`flame view of a ${shape} trace`, () =>
    assertLinear(sizeOf(shape), (count) => {
      const rows = plainRows(traceOf(shape, count));
      return () => {
        const { lane, count: lanes } = toLanes(rows);
        assert.ok(rows.every(({ at, parent }) => lane[at] < lanes && (!parent || lane[at] > lane[parent.at])));
      };
    }));

  test(`comparison of ${shape} traces with different roots`, () =>
    assertLinear(sizeOf(shape), (count) => {
      const [a, b] = ['a', 'b'].map((name) => plainRows(traceOf(shape, count, (at) => at === 0 && { name })));
      return () => {
        const all = pairs(a, b);
        assert.deepEqual([all.filter((pair) => pair.a).length, all.filter((pair) => pair.b).length], [count, count]);
      };
    }));

  test(`chat of a ${shape} trace`, () =>
    assertLinear(sizeOf(shape), (count) => {
      const rows = toRows(traceOf(shape, count, agentStep).spans);
      return () => {
        assert.equal(stepReader()(rows).length, count);
        assert.equal(inherited(rows, ['session.id']).size, rows.length);
      };
    }));
}

test('the attributes of a parent are not read again for each model call', () =>
  assertLinear(2000, (count) => {
    const many = Object.fromEntries(Array.from({ length: count }, (_, at) => [`key${at}`, '']));
    const rows = toRows(traceOf('wide', count, (at) => ({ attributes: attributesOf(at > 0 ? { 'ai.model.id': 'm' } : many) })).spans);
    return () => assert.equal(countedCalls(rows).size, count - 1);
  }));

test('the links of a trace are not read again for each trace that it links to', () =>
  assertLinear(48, (causes) => {
    const trace = traceOf('wide', 100 * causes, (at) => ({ links: [{ traceId: btoa(at % causes), spanId: '' }] }));
    return async () => assert.equal((await follow(trace, 'causes', { load: async () => toTrace({}) })).next.length, causes);
  }));

test('a price is matched in one pass over a long name', () => {
  const prices = ['*a*a*a*b', 'a*aa*a', 'A*'].map((model) => ({ model }));
  assert.deepEqual(['a'.repeat(2e6), 'aaa', 'ba'].map((model) => priceOf(model, prices)?.model), ['a*aa*a', 'A*', undefined]);
});

test('no style makes an element look at all its earlier siblings', () => {
  const rules = readFileSync(new URL('../page/page.css', import.meta.url), 'utf8').replace(/\/\*.*?\*\//gs, '');
  assert.equal(/.* ~ .*/.exec(rules)?.[0], undefined);
});
