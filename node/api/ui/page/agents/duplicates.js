/** Finds the spans that describe one request to a model. A copy of `model::llm::duplicates`, which states the rule. Pure. */

/** @import { Row } from '../trace/tree.js' */
import { SPAN } from '../trace/tree.js';
import { LLM_RESPONSE_ID, LLM_TOOL } from './conventions.js';
import { firstOf, isStep, modelOf } from './model_calls.js';
import { ownTokens } from './running_totals.js';

/**
 * @typedef {object} Call
 * @property {Row} row
 * @property {string} model
 * @property {string} response
 * @property {number[]} totals Input and output tokens.
 * @property {number} detail The number of kinds of tokens that it reports.
 * @property {Call[]} nested
 * @property {Call} [duplicateOf]
 */

const [ANCESTORS_MAX, RIVALS_MAX] = [8, 16];

/** The model calls that count, each with its duplicates. @param {Row[]} rows In the order of the tree @returns {Map<Row, Row[]>} */
export function countedCalls(rows) {
  const calls = new Map(rows.filter(({ kind, span }) => kind === SPAN && isStep(span) && modelOf(span)).map((row) => [row, callOf(row)]));
  const finished = [...calls.values()].filter(({ row }) => row.span.soFar === undefined);
  const ancestorsOf = ancestorReader();
  for (const call of finished) for (const row of ancestorsOf(call.row)) calls.get(row)?.nested.push(call);
  finished.toReversed().forEach(compareNested);
  compareResponses(finished.filter(({ response, duplicateOf }) => response && !duplicateOf));
  /** @type {Map<Row, Row[]>} */
  const counted = new Map([...calls.values()].filter(({ duplicateOf }) => !duplicateOf).map(({ row }) => [row, []]));
  for (const call of finished) {
    let kept = call.duplicateOf;
    while (kept?.duplicateOf) kept = kept.duplicateOf;
    if (kept) counted.get(kept.row)?.push(call.row);
  }
  return counted;
}

/** @param {Row} row @returns {Call} */
function callOf(row) {
  const [tokens, response] = [ownTokens(row), firstOf(row.span, LLM_RESPONSE_ID)];
  return { row, model: modelOf(row.span), response, totals: tokens.slice(0, 2), detail: tokens.filter(Boolean).length, nested: [] };
}

/** @param {Row} row */
const isBoundary = ({ span }) => span.isForeign || span.soFar !== undefined || (!!firstOf(span, LLM_TOOL) && !modelOf(span));

/** Returns a function from a row to its nearest ancestors below any tool, running span or span outside the reader's view. */
function ancestorReader() {
  /** A parent's attributes are read once, however many children it has. @type {Map<Row, boolean>} */
  const boundaries = new Map();
  return (/** @type {Row} */ { parent }) => {
    const found = [];
    for (let row = parent; row && found.length < ANCESTORS_MAX; row = row.parent) {
      if (row.kind !== SPAN) continue;
      if (!boundaries.has(row)) boundaries.set(row, isBoundary(row));
      if (boundaries.get(row)) break;
      found.push(row);
    }
    return found;
  };
}

/** @param {Call} outer */
function compareNested(outer) {
  const remaining = outer.nested.filter(({ duplicateOf }) => !duplicateOf);
  const same = remaining.filter((inner) => agree(outer, inner));
  outer.duplicateOf = same.findLast(({ detail }) => detail >= outer.detail) ?? (isSum(outer, remaining) ? remaining.at(-1) : undefined);
  if (!outer.duplicateOf) for (const inner of same) inner.duplicateOf = outer;
}

/** @param {Call[]} calls */
function compareResponses(calls) {
  /** @type {Map<string, Call[]>} */
  const kept = new Map();
  calls.sort((a, b) => b.detail - a.detail || a.row.span.end - b.row.span.end || b.row.span.start - a.row.span.start);
  for (const call of calls) {
    const [rivals, { start, end }] = [kept.get(call.response) ?? [], call.row.span];
    call.duplicateOf = rivals.find((other) => haveEqualTotals(call, other) || (start < other.row.span.end && other.row.span.start < end));
    if (!call.duplicateOf) kept.set(call.response, [...rivals, call].slice(-RIVALS_MAX));
  }
}

/** @param {Call} a @param {Call} b */
const haveEqualTotals = (a, b) => a.totals.every((count, at) => count === b.totals[at]);

/** @param {Call} a @param {Call} b */
function agree(a, b) {
  if (a.response && b.response) return a.response === b.response;
  const isSameModel = [a.model, b.model].includes('unknown') || a.model.includes(b.model) || b.model.includes(a.model);
  if (!a.totals.some(Boolean) || !b.totals.some(Boolean)) return isSameModel;
  return haveEqualTotals(a, b) || (isSameModel && a.totals.some((count, at) => count > 0 && count === b.totals[at]));
}

/** @param {Call} outer @param {Call[]} nested */
function isSum(outer, nested) {
  const distinct = new Map(nested.map(({ response, totals }, at) => [response ? `${response} ${totals}` : at, totals]));
  const parts = [...distinct.values()].filter((totals) => totals.some(Boolean));
  return parts.length > 1 && outer.totals.every((count, at) => count === parts.reduce((sum, totals) => sum + totals[at], 0));
}
