/** Spans without an end: their filter, and the words for their time so far. Pure. */

import { duration } from './format.js';

export const RUNNING = 'span:running = true';
/** A span that has run for longer "never ended": its process has most likely died. */
export const NEVER_ENDED_HOURS = 24;

/** @param {number} soFar Nanoseconds */
export const hasNeverEnded = (soFar) => soFar > NEVER_ENDED_HOURS * 3600e9;

/** @param {number} soFar Nanoseconds */
export const runningText = (soFar) =>
  hasNeverEnded(soFar) ? `never ended, began ${duration(soFar)} ago` : `running for ${duration(soFar)}`;
