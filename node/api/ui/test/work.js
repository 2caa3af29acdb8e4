/** Counts the work of the page's code with V8's block coverage, which gives the same number on any machine. */

import assert from 'node:assert/strict';
import { Session } from 'node:inspector/promises';

// Only code that is compiled after this has counters, so a test imports the page's modules dynamically.
const session = new Session();
session.connect();
await session.post('Profiler.enable');
await session.post('Profiler.startPreciseCoverage', { callCount: true, detailed: true });

/** The calls and blocks that the page has run since the last call. */
async function blocksRun() {
  const { result } = await session.post('Profiler.takePreciseCoverage');
  const functions = result.filter(({ url }) => url.includes('/page/')).flatMap((script) => script.functions);
  return functions.flatMap(({ ranges }) => ranges).reduce((sum, { count }) => sum + count, 0);
}

/**
 * Asserts that four times the input takes less than eight times the work, and not sixteen.
 * @param {number} size The larger one
 * @param {(size: number) => () => unknown} prepare Makes an input, and returns the work to count
 */
export async function assertLinear(size, prepare) {
  const counts = [];
  for (const run of [size / 4, size].map(prepare)) {
    await blocksRun();
    await run();
    counts.push(await blocksRun());
  }
  assert.ok(counts[0] > 0 && counts[1] < 8 * counts[0], `${counts.join(' and ')} blocks`);
}
