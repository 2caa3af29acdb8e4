/** Turns Spring AI's running totals into each call's own tokens. A copy of `model::llm::running_totals`, which states the rule. Pure. */

/** @import { Row } from '../trace/tree.js' */
/** @import { Price } from './model_calls.js' */
import { SPAN } from '../trace/tree.js';
import { LLM_ADVISOR, LLM_PROVIDER, LLM_RUNNING_TOTAL_PROVIDERS, LLM_TOOL } from './conventions.js';
import { firstOf, modelOf, tokensOf, usageOf } from './model_calls.js';

/** The result of `subtracted` for each parent, which is read once however many calls it has. @type {WeakMap<Row, Map<Row, number[]>>} */
const byParent = new WeakMap();

/** Like `tokensOf`, without the tokens of earlier calls. @param {Row} row */
export function ownTokens(row) {
  const { parent } = row;
  if (parent && !byParent.has(parent)) byParent.set(parent, subtracted(parent));
  return (parent && byParent.get(parent)?.get(row)) ?? tokensOf(row.span);
}

/** @param {Row} row @param {Price[]} prices */
export const ownUsage = (row, prices) => usageOf(row.span, prices, ownTokens(row));

/** @param {Row} row */
const isFinished = ({ kind, span }) => kind === SPAN && span.soFar === undefined;

/** The own tokens of the children that report running totals. @param {Row} parent */
function subtracted(parent) {
  /** @type {Map<Row, number[]>} */
  const own = new Map();
  if (!isFinished(parent) || firstOf(parent.span, LLM_ADVISOR) !== 'call') return own;
  let [last, followsTool] = [{ model: '', provider: '', tokens: [0, 0] }, false];
  for (const row of parent.children.filter(isFinished)) {
    const model = modelOf(row.span);
    if (!model) {
      followsTool ||= !!firstOf(row.span, LLM_TOOL);
      continue;
    }
    const [provider, tokens] = [firstOf(row.span, LLM_PROVIDER), tokensOf(row.span)];
    const rest = [tokens[0] - last.tokens[0], tokens[1] - last.tokens[1]];
    const addsUp = LLM_RUNNING_TOTAL_PROVIDERS.includes(provider) && provider === last.provider && model === last.model;
    if (followsTool && addsUp && rest.every((count) => count >= 0)) own.set(row, [...rest, ...tokens.slice(2)]);
    [last, followsTool] = [{ model, provider, tokens }, false];
  }
  return own;
}
