/**
 * The steps of a run: its model calls with only their new messages, and its tool calls. Steps are in the order of the tree, so
 * those of parallel subagents do not interleave. Pure.
 */

/** @import { Row } from '../trace/tree.js' */
/** @import { Message } from './messages.js' */
import { Pool } from '../core/lists.js';
import { ALIKE, SPAN } from '../trace/tree.js';
import { LLM_TOOL } from './conventions.js';
import { countedCalls } from './duplicates.js';
import { messagesOf, TOOL_CALL, TOOL_RESULT, toolContentOf } from './messages.js';
import { firstOf, isStep, modelOf } from './model_calls.js';

/**
 * @typedef {object} Step
 * @property {Row} row
 * @property {string} model Empty for a tool call.
 * @property {string} tool Empty for a model call.
 * @property {number} depth The number of tool calls above it.
 * @property {Message[]} input The prompt's new messages, or the tool's arguments.
 * @property {Message[]} output The answer without the tool calls that are steps themselves, or the tool's result.
 * @property {Row[]} below The ordinary spans below a tool call.
 */

/** The keys by which a tool's span finds the model's request. @type {Record<string, (...texts: string[]) => string>} */
const BY = {
  id: (id) => `id ${id}`,
  arguments: (tool, text) => `arguments ${tool}\n${text}`,
  tool: (tool) => `tool ${tool}`,
  toolWithoutId: (tool) => `anonymous ${tool}`,
};

/** @param {Message} call */
const keysOf = ({ id, tool = '', text }) => [id ? BY.id(id) : BY.toolWithoutId(tool), BY.arguments(tool, text), BY.tool(tool)];

/** Returns a function from a trace's rows to its steps. It remembers messages, so that a conversation's traces repeat none. */
export function stepReader() {
  /** The most occurrences of each message in one model call. @type {Map<string, number>} */
  const seen = new Map();
  /** Tool calls whose results no prompt has had yet. @type {Pool<Step>} */
  const executed = new Pool();
  /** Tool calls that a model asked for, and no span has matched yet. @type {Pool<Message>} */
  let requested = new Pool();
  /** Those that a span has matched. @type {Set<Message>} */
  const matched = new Set();

  /** @param {Step} step @param {Row[]} duplicates A provider's SDK often leaves the messages to them */
  function readModelCall(step, duplicates) {
    const all = [step.row, ...duplicates].map(({ span }) => messagesOf(span));
    const input = all.find((one) => one.input.length > 0)?.input ?? [];
    const output = all.find((one) => one.output.length > 0)?.output ?? [];
    /** @type {Map<string, number>} */
    const occurrences = new Map();
    /** @param {Message} message */
    const isNew = ({ role, id, text }) => {
      // Ids come first, because SDKs reformat arguments when they repeat them.
      const key = `${role}\n${id || text.trim()}`;
      const nth = (occurrences.get(key) ?? 0) + 1;
      occurrences.set(key, nth);
      return nth > (seen.get(key) ?? 0) && !!seen.set(key, nth);
    };
    // The user's last message is always shown: a second "yes" is new, also if the first has left the history.
    step.input = input.filter((one) => isNew(one) || (one === input.at(-1) && one.role === 'user')).filter((one) => !moveToTool(one));
    step.output = output;
    output.forEach(isNew);
    // The first call of the latest answer is matched first.
    for (const call of output.toReversed()) if (call.role === TOOL_CALL) requested.add(call, keysOf(call));
  }

  /** Returns whether the message is the result of a tool's step, which then shows it. @param {Message} message */
  function moveToTool({ role, id, text }) {
    const step = role === TOOL_RESULT && executed.takeOldest(id);
    if (step && step.output.length === 0) step.output = asMessages('result', text);
    return !!step;
  }

  /** @param {Step} step */
  function readToolCall(step) {
    const { id, args, result } = toolContentOf(step.row.span);
    const exact = id ? BY.id(id) : BY.arguments(step.tool, args);
    const loose = id ? BY.toolWithoutId(step.tool) : BY.tool(step.tool);
    const request = requested.takeNewest(exact) ?? requested.takeNewest(loose);
    if (request) matched.add(request);
    step.input = asMessages('arguments', args || request?.text);
    step.output = asMessages('result', result);
    executed.add(step, [request?.id ?? id]);
  }

  return (/** @type {Row[]} */ rows) => {
    /** @type {Step[]} */
    const steps = [];
    /** The nearest step at or above each row. @type {Map<Row | undefined, Step | undefined>} */
    const owners = new Map();
    const calls = countedCalls(rows);
    requested = new Pool();
    for (const row of rows) {
      const owner = owners.get(row.parent);
      const model = calls.has(row) ? modelOf(row.span) : '';
      const tool = row.kind === SPAN && !modelOf(row.span) ? firstOf(row.span, LLM_TOOL) : '';
      if (model || tool) {
        const step = { row, model, tool, depth: (owner?.depth ?? 0) + (owner?.tool ? 1 : 0), input: [], output: [], below: [] };
        if (model) readModelCall(step, calls.get(row) ?? []);
        else readToolCall(step);
        steps.push(step);
      } else if (owner?.tool && row.parent?.kind !== ALIKE && !isStep(row.span)) owner.below.push(row);
      owners.set(row, model || tool ? steps.at(-1) : owner);
    }
    for (const step of steps) step.output = step.output.filter((message) => !matched.has(message));
    return steps;
  };
}

/** @param {string} role @param {string} [text] */
const asMessages = (role, text) => (text ? [{ role, text }] : []);
