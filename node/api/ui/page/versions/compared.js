/**
 * Chooses the time in which two versions are compared. The node judges the first hour of a release and scans a day at most, so a
 * release that began earlier is located in the counts.
 */

/** @import { Comparison } from '../core/comparison.js' */
/** @import { State } from '../core/url_state.js' */
/** @import { Rollout } from '../service/rollouts.js' */
import { fetchComparison } from '../core/comparison.js';
import { settings } from '../core/settings.js';
import { allowed } from '../core/time_range.js';
import { edges, fixedWindow, windowOf } from '../core/url_state.js';
import { findRollout } from '../service/rollouts.js';

/** The node's baseline is the ten minutes before a rollout, and its last verdict is due after an hour. */
const BEFORE_SECONDS = 15 * 60;
const AFTER_SECONDS = 70 * 60;
/** A rollout is sought this far back, or in the whole of a longer window. */
const SOUGHT_SECONDS = 30 * 86_400;

/** The window that has a rollout's baseline and its last verdict. Pure. @param {Rollout} rollout @param {number} secondsMax */
export function windowAround({ start, end }, secondsMax) {
  const from = start - Math.min(BEFORE_SECONDS, secondsMax / 2);
  return fixedWindow(from, Math.min(end + AFTER_SECONDS, from + secondsMax));
}

/** A rollout whose first verdict is not yet due has both sides too. @param {Comparison} comparison */
const hasBothSides = ({ old, minutes, requests }) => old !== '' && (minutes === 0 || requests.old > 0);

/**
 * Compares within the window if the node can scan it and finds both sides there. Otherwise compares at the latest rollout before the
 * window's end.
 * @param {State} state
 * @returns {Promise<{ answer: Comparison, rollout?: Rollout, rollouts: Rollout[] }>}
 */
export async function compareVersions(state) {
  const { versions: service = '' } = state;
  const window = windowOf(state);
  /** @param {import('../core/url_state.js').Window} range */
  const compareIn = ({ params }) => fetchComparison({ service, old: state.old, new: state.new, ...params });
  const inWindow = allowed(window) === window ? await compareIn(window) : undefined;
  if (inWindow && hasBothSides(inWindow)) return { answer: inWindow, rollouts: [] };

  const end = edges(window)[1] / 1000;
  const sought = fixedWindow(end - Math.max(window.seconds, SOUGHT_SECONDS), end);
  const { all, rollout } = await findRollout(service, sought, state.new);
  if (!rollout) return { answer: inWindow ?? (await compareIn(allowed(window))), rollouts: all };
  return { answer: await compareIn(windowAround(rollout, settings.metrics_range_max_seconds)), rollout, rollouts: all };
}
