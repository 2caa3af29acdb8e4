/** Recognises model calls and tool calls, and sums their tokens and cost by the rules of the node's `llm:` intrinsics. Pure. */

/** @import { Span } from '../trace/spans.js' */
/** @import { Row } from '../trace/tree.js' */
import { count } from '../core/format.js';
import { plainText } from '../trace/attribute_value.js';
import * as names from './conventions.js';

/**
 * Per million tokens. A price that differs between the reader's tenants has only its `model`.
 * @typedef {{ model: string, input?: number, output?: number, cached_input?: number | null, cache_write?: number | null }} Price
 */
/** @typedef {{ input: number, output: number, cached: number, written: number, cost: number, unpriced: string[] }} Usage `cost` omits the `unpriced` models. */

export const MODEL_CALLS = '{ llm:model != nil }';

/** The first of these attributes that a span has, as text; empty without one. @param {Span} span @param {string[]} keys */
export function firstOf({ sent: { attributes = [] } }, keys) {
  for (const key of keys) for (const pair of attributes) if (pair.key === key) return plainText(pair.value);
  return '';
}

/** Like `firstOf` for each row, but falls back to the nearest ancestor's value. @param {Row[]} rows All of a trace @param {string[]} keys */
export function inherited(rows, keys) {
  /** @type {Map<Row | undefined, string>} */
  const values = new Map();
  for (const row of rows) values.set(row, firstOf(row.span, keys) || (values.get(row.parent) ?? ''));
  return values;
}

/** The model that a span calls; empty if it is no model call. @param {Span} span */
export function modelOf(span) {
  const kind = firstOf(span, names.LLM_KIND);
  const model = firstOf(span, names.LLM_MODEL);
  if (!kind) return model;
  /** @param {string} word */
  const has = (word) => kind.toLowerCase().includes(word);
  // Vercel's `ai.generateText` is the run, and `ai.generateText.doGenerate` one of its calls.
  if (kind.startsWith('ai.')) return has('.do') ? model || 'unknown' : '';
  if (names.LLM_OTHER_STEPS.some(has)) return '';
  return model || (names.LLM_MODEL_CALLS.some(has) ? 'unknown' : '');
}

const STEP_KEYS = new Set([...names.LLM_KIND, ...names.LLM_MODEL, ...names.LLM_TOOL]);

/** Whether a span is any step of an agent: a model call, a tool call, or a span that wraps them. @param {Span} span */
export const isStep = ({ sent }) => !!sent.attributes?.some(({ key = '' }) => STEP_KEYS.has(key));

/** A regular expression would backtrack over a long name once for each `*`. @param {string} pattern @param {string} text */
function matchesGlob(pattern, text) {
  const [first, ...middle] = pattern.split('*');
  const last = middle.pop();
  if (last === undefined) return text === first;
  let done = first.length;
  for (const part of middle) {
    const at = text.indexOf(part, done);
    if (at < 0) return false;
    done = at + part.length;
  }
  return text.startsWith(first) && text.slice(done).endsWith(last);
}

/** @param {string} model @param {Price[]} prices */
export const priceOf = (model, prices) => prices.find((price) => matchesGlob(price.model.toLowerCase(), model.toLowerCase()));

/** Input and output tokens, and the parts of the input that were read from and written to the cache. @param {Span} call */
export function tokensOf(call) {
  const lists = [names.LLM_INPUT_TOKENS, names.LLM_OUTPUT_TOKENS, names.LLM_CACHED_TOKENS, names.LLM_CACHE_WRITE_TOKENS];
  const [input, output, cached, written] = lists.map((keys) => Number(/^\d+$/.exec(firstOf(call, keys))?.[0] ?? 0));
  const provider = firstOf(call, names.LLM_PROVIDER);
  const isLeftOut = cached + written > input || names.LLM_INPUT_WITHOUT_CACHE.some(([key, of]) => of === provider && firstOf(call, [key]));
  return [isLeftOut ? input + cached + written : input, output, cached, written];
}

/** @param {Span} call @param {Price[]} prices @param {number[]} [tokens] @returns {Usage} */
export function usageOf(call, prices, tokens = tokensOf(call)) {
  const [input, output, cached, written] = tokens;
  const model = modelOf(call);
  const price = priceOf(model, prices);
  if (price?.input === undefined) return { input, output, cached, written, cost: 0, unpriced: input + output > 0 ? [model] : [] };
  const ofCache = cached * (price.cached_input ?? price.input) + written * (price.cache_write ?? price.input);
  const millionths = (input - cached - written) * price.input + ofCache + output * (price.output ?? 0);
  return { input, output, cached, written, cost: millionths / 1e6, unpriced: [] };
}

/** @param {Usage[]} all @returns {Usage} */
export function totalUsage(all) {
  /** @param {Exclude<keyof Usage, 'unpriced'>} field */
  const sum = (field) => all.reduce((total, one) => total + one[field], 0);
  const unpriced = [...new Set(all.flatMap((one) => one.unpriced))];
  return { input: sum('input'), output: sum('output'), cached: sum('cached'), written: sum('written'), cost: sum('cost'), unpriced };
}

/** An amount without a currency: `1,204.50`, `0.00421`. @param {number} value */
export const amount = (value) =>
  value.toLocaleString('en-US', value < 1 ? { maximumSignificantDigits: 3 } : { minimumFractionDigits: 2, maximumFractionDigits: 2 });

/** A cost is a lower bound if a model has no price. @param {Pick<Usage, 'cost' | 'unpriced'>} usage */
export const costText = ({ cost, unpriced }) => (unpriced.length === 0 ? amount(cost) : cost > 0 ? `≥ ${amount(cost)}` : 'unknown');

/** `1,200 in, 80 out`; empty without tokens. @param {Usage} usage */
export const tokensText = ({ input, output }) => (input + output > 0 ? `${count(input)} in, ${count(output)} out` : '');
