/** Finds in the counts by pod when a release took over requests from another. */

/** @import { Counts, Row } from '../core/counts.js' */
import { loadCounts, stepsIn } from '../core/counts.js';
import { totalOf } from '../core/metrics.js';

/** A release is new, or back, if at its later share it would have served this many requests while it served none. */
const [NEW_MIN, BACK_MIN] = [5, 20];

/** @param {Row[]} rows */
export const sum = (rows) => (rows[0]?.counts ?? []).map((_, at) => rows.reduce((all, { counts }) => all + counts[at], 0));

/**
 * The steps in which a release took over requests from another: rollouts and rollbacks. Pure.
 * @param {Row[]} rows
 */
export function rollouts(rows) {
  const all = sum(rows);
  /** @param {number[]} points @param {number} from @param {number} to */
  const between = (points, from, to) => totalOf({ points: points.slice(from, to) });
  return Array.from(Map.groupBy(rows, ({ release }) => release)).flatMap(([release, own]) => {
    const points = sum(own);
    const end = points.findLastIndex(Boolean) + 1;
    const active = points.flatMap((point, at) => (point > 0 ? at : []));
    return active.flatMap((at, index) => {
      const expected = (between(all, (active[index - 1] ?? -1) + 1, at) * between(points, at, end)) / between(all, at, end);
      return release && expected >= (index === 0 ? NEW_MIN : BACK_MIN) ? { release, at } : [];
    });
  });
}

/**
 * @typedef {object} Rollout
 * @property {string} release
 * @property {string[]} pods
 * @property {number} start Unix seconds of the step in which it began
 * @property {number} end
 */

/** The latest first. Pure. @param {Counts} counts By pod @returns {Rollout[]} */
export function rolloutsIn({ rows, start, step }) {
  const all = rollouts(rows).map(({ release, at }) => ({
    release,
    pods: rows.filter((row) => row.release === release).map(({ pod }) => pod),
    start: start + at * step,
    end: start + (at + 1) * step,
  }));
  return all.sort((a, b) => b.start - a.start);
}

/** Whether a name is the release, or the pod-template hash of one of the pods. @param {string} name @param {string} release @param {string[]} pods */
const isNamed = (name, release, pods) => release === name || pods.some((pod) => pod.includes(`-${name}-`));

/** The first of these with a version or a pod-template hash; without a name, the first of all. Pure. @param {Rollout[]} all @param {string} [name] */
export const rolloutOf = (all, name) => all.find(({ release, pods }) => !name || isNamed(name, release, pods));

/** A rollout shows only against the requests before it. */
const LEAD_SECONDS = 3600;

/**
 * The rollouts of a window, and the latest of one release. A second query finds the minute of that one, since a long window has steps
 * of hours. `hasRun`: the release has served requests in the window.
 * @param {import('../core/scope.js').Scope} scope @param {string} [name]
 */
export async function findRollout(scope, name) {
  /** @param {number} start @param {number} end */
  const byMinute = async (start, end) => rolloutsIn(await loadCounts('pod', scope.between({ start, end }), { step: 60 }));
  const counts = await loadCounts('pod', scope, { steps: stepsIn(scope.window) });
  const all = rolloutsIn(counts);
  const rough = rolloutOf(all, name);
  const hasRun = !!name && counts.rows.some(({ release, pod }) => isNamed(name, release, [pod]));
  if (rough) return { all, hasRun, rollout: rolloutOf(await byMinute(rough.start - LEAD_SECONDS, rough.end), name) ?? rough };
  // The service's first step has no time before it, and so hides the rollouts within it.
  const first = counts.start + counts.step * sum(counts.rows).findIndex(Boolean);
  const early = counts.rows.length > 1 ? await byMinute(first, first + counts.step) : [];
  return { all: [...all, ...early], hasRun, rollout: rolloutOf(early, name) };
}
