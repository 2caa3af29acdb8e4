/** Round values for the axes of a chart. Pure, but for the time zone. */

import { iso } from '../core/format.js';

/** @typedef {{ at: number, text: string }} Tick `at`: a part of the width from the left, or of the height from the top */

const DAY_SECONDS = 86400;
const TIME_STEPS = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200, DAY_SECONDS];

/**
 * Up to five multiples of a round step that enclose zero and both values.
 * @param {number} least
 * @param {number} most
 * @param {number} [base] Of the unit's prefixes: 1024 for bytes
 */
export function roundValues(least, most, base = 1000) {
  const low = Math.min(0, least);
  const high = Math.max(0, most) || (low < 0 ? 0 : 1);
  const unit = base ** Math.floor(Math.log(high - low) / Math.log(base));
  const power = unit * 10 ** Math.floor(Math.log10((high - low) / unit / 4));
  const step = power * ([1, 2, 5].find((factor) => factor * power * 4 >= high - low) ?? 10);
  const first = Math.floor(low / step);
  return Array.from({ length: Math.ceil(high / step) - first + 1 }, (_, at) => (first + at) * step);
}

/** @param {number} fromMs @param {number} toMs @param {number} count The most @returns {Tick[]} */
export function timeTicks(fromMs, toMs, count) {
  const least = (toMs - fromMs) / 1000 / count;
  if (!(least > 0)) return [];
  const stepMs = 1000 * (TIME_STEPS.find((step) => step >= least) ?? Math.ceil(least / DAY_SECONDS) * DAY_SECONDS);
  const zoneMs = Date.parse(iso(fromMs).replace(' ', 'T')) - Math.trunc(fromMs);
  const ticks = [];
  for (let ms = Math.ceil((fromMs + zoneMs) / stepMs) * stepMs - zoneMs; ms <= toMs; ms += stepMs) {
    const isMidnight = (ms + zoneMs) % (1000 * DAY_SECONDS) === 0;
    const text = isMidnight ? iso(ms + 3_600_000).slice(5, 10) : iso(ms).slice(11, stepMs < 60_000 ? 19 : 16);
    ticks.push({ at: (ms - fromMs) / (toMs - fromMs), text });
  }
  return ticks;
}
