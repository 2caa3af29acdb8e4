/**
 * Formatting of numbers, durations, times and ids. Times are in the chosen time zone.
 */

const UNITS = /** @type {const} */ ([
  [1e9, 's'],
  [1e6, 'ms'],
  [1e3, 'µs'],
  [1, 'ns'],
]);

/**
 * A duration with three significant digits: `1.38 s`, `123 ms`, `9.9 ms`, `2 min 5 s`.
 * @param {number} ns
 * @returns {string}
 */
export function duration(ns) {
  if (!Number.isFinite(ns)) return '';
  if (Math.abs(ns) < 0.005) return '0';
  if (ns < 0) return `-${duration(-ns)}`;
  if (ns >= 59.95e9) return long(Math.round(ns / 1e9));
  // 999.6 µs is 1 ms and not 1000 µs.
  const [size, unit] = UNITS.find(([size]) => ns >= size * 0.9995) ?? [1, 'ns'];
  return `${digits(ns / size)} ${unit}`;
}

/** Formats a duration in seconds, the unit of metrics. @param {number} value */
export const inSeconds = (value) => duration(value * 1e9);

/** @param {number} seconds */
function long(seconds) {
  const parts = [
    [seconds / 86400, 'd'],
    [(seconds / 3600) % 24, 'h'],
    [(seconds / 60) % 60, 'min'],
    [seconds % 60, 's'],
  ];
  const whole = parts.map(([value, unit]) => [Math.floor(Number(value)), unit]);
  const first = whole.findIndex(([value]) => value);
  const shown = whole.slice(first, first + 2).filter(([value]) => value);
  return shown.map((part) => part.join(' ')).join(' ');
}

/** @param {number} value @returns {string} */
function digits(value) {
  return String(Number(value.toFixed(value >= 99.95 ? 0 : value >= 9.995 ? 1 : 2)));
}

/** A count: `12,345`. @param {number} value */
export const count = (value) => Math.round(value).toLocaleString('en-US');

/**
 * A count with its noun: `1 span`, `12,345 spans`.
 * @param {number} value
 * @param {string} what
 */
export const counted = (value, what) => `${count(value)} ${what}${value === 1 ? '' : 's'}`;

/**
 * A rate or a share with few digits: `4.7`, `214`, `0.03`.
 * @param {number} value
 * @returns {string}
 */
export function short(value) {
  if (value >= 1000) return count(value);
  return value > 0 && value < 0.01 ? value.toPrecision(1) : digits(value);
}

/** Bytes in binary units, as budgets are written: `1.21 GiB`. @param {number} bytes */
export function size(bytes) {
  const power = Math.min(5, Math.max(0, Math.floor(Math.log2(bytes / 999.5) / 10) + 1));
  return `${digits(bytes / 1024 ** power)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'][power]}`;
}

/** @param {number} value */
export const perSecond = (value) => `${short(value)} /s`;

/**
 * A fraction as `4.2 %`.
 * @param {number} part
 * @returns {string}
 */
export function percent(part) {
  const value = part * 100;
  if (value > 0 && value < 0.1) return '< 0.1 %';
  return `${value >= 9.95 ? Math.round(value) : Number(value.toFixed(1))} %`;
}

/** How many times as long: `82 times`, `2.4 times`. The sign × is kept for numbers of spans. @param {number} factor */
export const times = (factor) => `${factor < 10 ? factor.toFixed(1) : count(factor)} times`;

export const isUtc = () => stored('zone') === 'utc';

/** `UTC` or `Local +01:00`. */
export function zoneName() {
  if (isUtc()) return 'UTC';
  const minutes = -new Date().getTimezoneOffset();
  return `Local ${minutes < 0 ? '-' : '+'}${new Date(Math.abs(minutes) * 60_000).toISOString().slice(11, 16)}`;
}

/** Date and time in the chosen zone, in ISO's order. @param {number} unixMs */
export function iso(unixMs) {
  const shift = isUtc() ? 0 : new Date(unixMs).getTimezoneOffset() * 60_000;
  return new Date(unixMs - shift).toISOString().replace('T', ' ');
}

/** Converts Unix nanoseconds, a string because they exceed a double's precision, to milliseconds. @param {string} [unixNs] */
export const msOf = (unixNs = '') => Number(unixNs.slice(0, -6));

/**
 * A time of day with milliseconds, `15:44:50.257`, after its date if that is not today's.
 * @param {number} unixMs
 * @param {number} [length] of date and time
 * @returns {string}
 */
export function moment(unixMs, length = 23) {
  if (!(Math.abs(unixMs) < 8.64e15)) return '';
  const text = iso(unixMs).slice(0, length);
  return text.startsWith(iso(Date.now()).slice(0, 10)) ? text.slice(11) : text;
}

/** The same in whole seconds. @param {number} unixMs */
export const clock = (unixMs) => moment(unixMs, 19);

/**
 * An id or other bytes of the API, which are base64, as hexadecimal digits.
 * @param {string} [base64]
 * @returns {string}
 */
export function idOf(base64 = '') {
  return Array.from(atob(base64), (char) => char.charCodeAt(0).toString(16).padStart(2, '0')).join('');
}

/** The value of a label in a series or a facet. @param {unknown} value */
export const labelText = (value) => (value === 'nil' ? '(none)' : value === '' ? '(empty)' : String(value));

/** The beginning of a trace id. Ids of 64 bits are padded with zeros, which tell none apart. @param {string} id */
export const shortId = (id) => id.replace(/^0{16}/, '').slice(0, 8);

/** Fallback if local storage is blocked: a choice lasts until the page is closed. @type {Map<string, string>} */
const remembered = new Map();

/**
 * Reads a preference from local storage.
 * @param {string} key
 * @returns {string | null}
 */
export function stored(key) {
  try {
    return remembered.get(key) ?? localStorage.getItem(`vivace.${key}`);
  } catch {
    return null;
  }
}

/** @param {string} key @param {string} value */
export function store(key, value) {
  remembered.set(key, value);
  try {
    localStorage.setItem(`vivace.${key}`, value);
  } catch {
    // The value stays in `remembered`.
  }
}
