/**
 * Chooses the time in which two versions are compared. The node judges the first hour of a release and scans a day at most, so a
 * release that began earlier is located in the counts.
 */

/** @import { Comparison } from '../core/comparison.js' */
/** @import { Scope } from '../core/scope.js' */
/** @import { Rollout } from '../service/rollouts.js' */
import { fetchComparison } from '../core/comparison.js';
import { settings } from '../core/settings.js';
import { allowed } from '../core/time_range.js';
import { edges, fixedWindow } from '../core/url_state.js';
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
 * window's end. The first release of all has no rollout, and is the old side for those after it.
 * @param {Scope} scope
 * @param {{ old?: string, new?: string, ago?: string }} chosen
 * @returns {Promise<{ answer: Comparison, rollout?: Rollout, rollouts: Rollout[], swapped?: { old: string, new?: string } }>}
 *   `swapped`: the sides that were compared, if the chosen new one is the oldest release
 */
export async function compareVersions(scope, chosen) {
  const { window } = scope;
  /** @param {import('../core/url_state.js').Window} range */
  const compareIn = ({ params }) => fetchComparison({ ...scope.id, env: scope.state.env, old: chosen.old, new: chosen.new, ago: chosen.ago, ...params });
  const inWindow = allowed(window) === window ? await compareIn(window) : undefined;
  /** @param {Comparison} comparison */
  const isOldest = ({ versions }) => !chosen.old && !chosen.ago && versions.length > 1 && [versions.at(-1)?.id, versions.at(-1)?.name].includes(chosen.new);
  if (inWindow && hasBothSides(inWindow) && !isOldest(inWindow)) return { answer: inWindow, rollouts: [] };

  const end = edges(window)[1] / 1000;
  const { all, hasRun, rollout } = await findRollout(scope.between({ start: end - Math.max(window.seconds, SOUGHT_SECONDS), end }), chosen.new);
  if (rollout) return { answer: await compareIn(windowAround(rollout, settings.metrics_range_max_seconds)), rollout, rollouts: all };
  const answer = inWindow ?? (await compareIn(allowed(window)));
  const hasSuccessor = isOldest(answer) || (hasRun && !chosen.old && !chosen.ago && all.length > 0 && !hasBothSides(answer));
  if (!chosen.new || !hasSuccessor) return { answer, rollouts: all };
  const swapped = { old: chosen.new, new: all.at(-1)?.release };
  return { ...(await compareVersions(scope, swapped)), swapped };
}
