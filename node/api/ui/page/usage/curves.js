/** The curves of the usage screen, from a tenant's report: bytes so far, bytes per day, and the forecast. Pure. */

/** @typedef {{ startUnixMs: number, stepMs: number, bytes: number[] }} History Stored bytes by the time of their spans */
/** @typedef {{ points: number[], ends: number[] }} Curve `ends`: Unix milliseconds at which the intervals end */

export const DAY_MS = 86_400_000;
const FORECAST_POINTS = 60;

/** @param {History} history */
const endsOf = ({ startUnixMs, stepMs, bytes }) => bytes.map((_, at) => startUnixMs + (at + 1) * stepMs);

/** The stored bytes of spans up to each time. @param {History} history @returns {Curve} */
export function cumulative(history) {
  let sum = 0;
  return { points: history.bytes.map((bytes) => (sum += bytes)), ends: endsOf(history) };
}

/** Bytes per day in each interval but the last, which is unfinished. @param {History} history @returns {Curve} */
export function daily(history) {
  return { points: history.bytes.slice(0, -1).map((bytes) => (bytes * DAY_MS) / history.stepMs), ends: endsOf(history).slice(0, -1) };
}

/**
 * The stored bytes from now until a while after they have levelled off: today's expire, and new ones replace them evenly.
 * @param {{ history: History, plateauBytes: number, keptSeconds: number, retentionSeconds?: number }} usage
 * @param {number} nowMs
 * @returns {Curve}
 */
export function forecast({ history, plateauBytes, keptSeconds, retentionSeconds = 0 }, nowMs) {
  const keptMs = Math.max(1000 * keptSeconds, history.stepMs);
  const ends = Array.from({ length: FORECAST_POINTS }, (_, at) => nowMs + ((at + 1) * 1.25 * keptMs) / FORECAST_POINTS);
  const expiries = endsOf(history).map((end) => Math.min(end, nowMs) + keptMs);
  // Only a budget keeps spans for less than their retention.
  const cap = keptSeconds < retentionSeconds ? plateauBytes : Infinity;
  const points = ends.map((time) => {
    const left = history.bytes.reduce((sum, bytes, at) => sum + bytes * Math.min(1, Math.max(0, (expiries[at] - time) / history.stepMs)), 0);
    return Math.min(cap, left + plateauBytes * Math.min(1, (time - nowMs) / keptMs));
  });
  return { points, ends };
}
