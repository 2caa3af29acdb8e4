/**
 * The steps of a run: its model calls with only their new messages, and its tool calls. Steps are in the order of the tree, so
 * those of parallel subagents do not interleave. Pure.
 */

/** @import { Row } from '../trace/tree.js' */
/** @import { Message } from './messages.js' */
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

/** Returns a function from a trace's rows to its steps. It remembers messages, so that a conversation's traces repeat none. */
export function stepReader() {
  /** The most occurrences of each message in one model call. @type {Map<string, number>} */
  const seen = new Map();
  /** Tool calls whose results no prompt has had yet. @type {{ id?: string, step: Step }[]} */
  const executed = [];
  /** Tool calls that a model asked for, and no span has matched yet. @type {{ call: Message, step: Step }[]} */
  let requested = [];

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
    requested = [...output.flatMap((call) => (call.role === TOOL_CALL ? { call, step } : [])), ...requested];
  }

  /** Returns whether the message is the result of a tool's step, which then shows it. @param {Message} message */
  function moveToTool({ role, id, text }) {
    const step = role === TOOL_RESULT && take(executed, (one) => one.id === id)?.step;
    if (step && step.output.length === 0) step.output = asMessages('result', text);
    return !!step;
  }

  /** @param {Step} step */
  function readToolCall(step) {
    const { id, args, result } = toolContentOf(step.row.span);
    const request =
      take(requested, ({ call }) => (id ? call.id === id : call.tool === step.tool && call.text === args)) ??
      take(requested, ({ call }) => call.tool === step.tool && !(id && call.id));
    if (request) take(request.step.output, (one) => one === request.call);
    step.input = asMessages('arguments', args || request?.call.text);
    step.output = asMessages('result', result);
    executed.push({ id: request?.call.id ?? id, step });
  }

  return (/** @type {Row[]} */ rows) => {
    /** @type {Step[]} */
    const steps = [];
    /** The nearest step at or above each row. @type {Map<Row | undefined, Step | undefined>} */
    const owners = new Map();
    const calls = countedCalls(rows);
    requested = [];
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
    return steps;
  };
}

/** @param {string} role @param {string} [text] */
const asMessages = (role, text) => (text ? [{ role, text }] : []);

/** Removes and returns the first match. @template T @param {T[]} list @param {(item: T) => boolean} matches */
function take(list, matches) {
  const at = list.findIndex(matches);
  return at < 0 ? undefined : list.splice(at, 1)[0];
}
