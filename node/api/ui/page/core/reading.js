/**
 * Keeps the reader's place when a part of a screen is redrawn: the focus, the selected text, and the positions of scrolled boxes.
 *
 * An element that was only moved gets its state back. One that was replaced passes it on to its counterpart.
 */

/**
 * @typedef {object} Place
 * @property {Element[]} line The element and its ancestors within the screen, innermost first
 * @property {number[]} indexes The position of each among its siblings
 */

/** Scrolled boxes. A virtual list is never replaced. */
const BOXES = '.table-scroll, .graph-scroll, .stack-trace, .statements code';

/** @type {Place | undefined} */
let focused;
/** @type {{ place: Place, text: string, offset: number } | undefined} */
let selected;
/** @type {Map<Element, { place: Place, left: number, top: number }>} */
const scrolled = new Map();

/** @param {Element} element @returns {Place} */
function placeOf(element) {
  const line = [];
  for (let /** @type {Element | null} */ at = element; at?.closest('.screen'); at = at.parentElement) line.push(at);
  return { line, indexes: line.map((one) => [...(one.parentElement?.children ?? [])].indexOf(one)) };
}

/** The window of a link to spans moves with each refresh. @param {Element} element */
const identityOf = (element) => element.getAttribute('href')?.replace(/&(counted|start|end)=\d+/g, '') ?? element.textContent;

/** The element that now stands for that of a place; none if its screen was left. @param {Place} place */
function counterpartOf({ line, indexes }) {
  const [former, depth] = [line[0], line.findIndex((one) => one.isConnected)];
  if (depth <= 0) return line[depth];
  /** @type {Element | undefined} */
  let atPosition = line[depth];
  for (const index of indexes.slice(0, depth).reverse()) atPosition = atPosition?.children[index];
  const candidates = [...(atPosition?.tagName === former.tagName ? [atPosition] : []), ...line[depth].querySelectorAll(former.tagName)];
  return candidates.find((one) => identityOf(one) === identityOf(former)) ?? (atPosition === candidates[0] ? atPosition : undefined);
}

/** The text node that holds a character of an element's text, and the character's place in it. @param {Element} element @param {number} offset @returns {[Node, number]} */
function pointAt(element, offset) {
  const texts = document.createTreeWalker(element, NodeFilter.SHOW_TEXT);
  while (texts.nextNode() && offset > (texts.currentNode.textContent ?? '').length) offset -= (texts.currentNode.textContent ?? '').length;
  return [texts.currentNode, offset];
}

function noteSelection() {
  const range = getSelection()?.isCollapsed === false ? getSelection()?.getRangeAt(0) : undefined;
  const around = range?.commonAncestorContainer;
  const element = around instanceof Element ? around : around?.parentElement;
  selected = undefined;
  if (!range || !element) return;
  const before = new Range();
  before.setStart(element, 0);
  before.setEnd(range.startContainer, range.startOffset);
  selected = { place: placeOf(element), text: range.toString(), offset: before.toString().length };
}

/** A text that has changed stays unselected. @param {NonNullable<typeof selected>} former */
function select({ place, text, offset }) {
  const element = counterpartOf(place);
  const all = element?.textContent ?? '';
  const start = all.startsWith(text, offset) ? offset : all.indexOf(text);
  if (element && start >= 0) getSelection()?.setBaseAndExtent(...pointAt(element, start), ...pointAt(element, start + text.length));
  noteSelection();
}

/** @param {MutationRecord[]} records */
function restore(records) {
  const removed = new Set(records.flatMap(({ removedNodes }) => [...removedNodes]));
  /** @param {Place} place */
  const wasRedrawn = ({ line }) => line.some((one) => removed.has(one));
  if (focused && wasRedrawn(focused) && document.activeElement === document.body) {
    /** @type {HTMLElement | undefined} */ (counterpartOf(focused))?.focus({ preventScroll: true });
  }
  if (selected?.text && getSelection()?.rangeCount && String(getSelection()?.getRangeAt(0)) !== selected.text) {
    // The reader's own change of the selection may not have been reported yet.
    const { line } = selected.place;
    if (records.some(({ target }) => line.some((one) => one === target) || line[0]?.contains(target))) select(selected);
  }
  for (const [box, { place, left, top }] of scrolled) {
    if (!wasRedrawn(place)) continue;
    scrolled.delete(box);
    const next = counterpartOf(place);
    next?.scrollTo(left, top);
    if (next) scrolled.set(next, { place: placeOf(next), left, top });
  }
}

/** @param {HTMLElement} main The parent of all screens */
export function keepReadersPlace(main) {
  new MutationObserver(restore).observe(main, { childList: true, subtree: true });
  main.addEventListener('focusin', ({ target }) => (focused = placeOf(/** @type {Element} */ (target))));
  // A removal may be reported as a loss of the focus too, but then the focus is back before this timer.
  main.addEventListener('focusout', () => setTimeout(() => main.contains(document.activeElement) || (focused = undefined)));
  document.addEventListener('selectionchange', noteSelection);
  /** @param {Event} event */
  const noteScroll = ({ target: box }) => {
    if (box instanceof Element && box.matches(BOXES)) scrolled.set(box, { place: placeOf(box), left: box.scrollLeft, top: box.scrollTop });
    if (box instanceof Element) for (const [known, { place }] of scrolled) if (!place.line.at(-1)?.isConnected) scrolled.delete(known);
  };
  main.addEventListener('scroll', noteScroll, true);
}

/**
 * Opens a screen in place of another of its kind. A control of the chart builder passes its focus on to the one with its label.
 * @template T @param {HTMLElement} main @param {() => T} open
 */
export function keepingFocus(main, open) {
  const label = document.activeElement?.closest('.builder') && document.activeElement.ariaLabel;
  const screen = open();
  /** @type {HTMLElement[]} */
  const controls = Array.from(main.querySelectorAll('.builder [aria-label]'));
  if (label) controls.find((control) => control.ariaLabel === label)?.focus({ preventScroll: true });
  return screen;
}
