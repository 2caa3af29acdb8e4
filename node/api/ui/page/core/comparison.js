/** Client of `/api/compare`, which compares versions or a selection with its baseline. The node does all the statistics. */

import { fetchJson } from './api_client.js';
import { count, duration } from './format.js';

/** @template T @typedef {{ old: T, new: T }} Sides Baseline and selection */

/**
 * @typedef {object} Finding
 * @property {'errors' | 'calls' | 'tokens' | 'time' | 'attribute'} kind
 * @property {boolean} fails
 * @property {string} message
 * @property {string} operation
 * @property {string} caller
 * @property {string} service
 * @property {string} what Name of the span or attribute; empty for the whole request
 * @property {string} detail
 * @property {number} old Share, calls per request, or milliseconds
 * @property {number} new
 * @property {number | null} times
 * @property {string} filter TraceQL condition for the spans concerned
 * @property {Sides<[affected: number, all: number]>} requests
 * @property {Sides<string | null>} traces
 * @property {string[]} [effects] The service's other slow spans
 */

/** @typedef {{ requests: number, errors: number, p50: number, p95: number, calls: number }} Totals */

/**
 * @typedef {object} Comparison
 * @property {{ verdict: string, message: string }} result
 * @property {string} old
 * @property {string} new
 * @property {number} minutes
 * @property {Sides<number>} requests
 * @property {string | null} selection
 * @property {boolean} together
 * @property {boolean} sampled
 * @property {string[]} missing
 * @property {{ name: string, id: string, pods: number }[]} versions
 * @property {Finding[]} findings
 * @property {({ operation: string, caller: string, share: number, compared: boolean } & Sides<Totals | null>)[]} operations
 */

/** @param {Record<string, string | number | undefined>} params @returns {Promise<Comparison>} */
export const fetchComparison = (params) => fetchJson('/api/compare', params);

/** `12 of 384` @param {number[]} counts */
export const outOf = (counts) => counts.map(count).join(' of ');

/** @param {number} ms */
export const inMillis = (ms) => duration(ms * 1e6);
