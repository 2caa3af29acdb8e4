/**
 * What Back and Forward restore beside the URL: the scroll positions, ticks and *Live*. Each entry of the tab's history is a visit, and
 * has its key as `history.state`. Visits are kept in memory, because an entry can no longer be written once Back has left it.
 */

/**
 * @typedef {object} Visit
 * @property {boolean} [isLive] Whether *Live* of the search is on
 * @property {string[]} [ticked] The traces that are chosen for a comparison
 * @property {(number | undefined)[]} [tops] The position of each of `SCROLLERS` when the visit was left
 */

/** The page on a phone, the screen, and its virtual list. */
const SCROLLERS = ['html', '#screen', '#screen .rows'];
/** Browsers keep 50 to 100 entries. */
const VISITS_MAX = 100;
/** A panel that loads later than this no longer scrolls the screen. */
const RESTORE_MS = 10_000;

/** @type {Map<unknown, Visit>} */
const visits = new Map();
/** @type {Visit} */
let current = {};
/** Whether the screen shows the position of the current visit, or that position still waits for its content. */
let isSettled = true;
/** @type {ReturnType<typeof setTimeout> | undefined} */
let timer;
const changes = new MutationObserver(scroll);

export const currentVisit = () => current;

/** Follows the history to its current entry. Call it before the screen changes, whose position it saves. */
export function enterVisit() {
  const visit = visits.get(history.state) ?? {};
  if (visit === current) return;
  if (isSettled) current.tops = SCROLLERS.map((selector) => document.querySelector(selector)?.scrollTop);
  stopRestoring();
  [current, isSettled] = [visit, !visit.tops];
  if (visits.has(history.state)) return;
  history.replaceState(Math.random(), '');
  visits.set(history.state, visit);
  if (visits.size > VISITS_MAX) visits.delete(visits.keys().next().value);
}

/** Scrolls to where the visit was left, and again as its content loads, until the reader takes over. */
export function restoreScroll() {
  if (isSettled || timer) return;
  changes.observe(document.body, { childList: true, subtree: true });
  timer = setTimeout(stopRestoring, RESTORE_MS);
  scroll();
}

function scroll() {
  for (const [at, selector] of SCROLLERS.entries()) {
    const top = current.tops?.[at];
    if (top !== undefined) document.querySelector(selector)?.scrollTo({ top });
  }
}

function stopRestoring() {
  changes.disconnect();
  clearTimeout(timer);
  [timer, isSettled] = [undefined, true];
}

history.scrollRestoration = 'manual';
addEventListener('pointerdown', stopRestoring, true);
addEventListener('keydown', stopRestoring, true);
// A sideways swipe on a touchpad is the end of the gesture for Back.
addEventListener('wheel', ({ deltaX, deltaY }) => Math.abs(deltaY) > Math.abs(deltaX) && stopRestoring());
