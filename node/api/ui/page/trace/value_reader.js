/** A wide dialog for long attribute values: JSON as a foldable tree, SQL by clause, prompts and stack traces as folded text. */

/** @import { Child } from '../core/dom.js' */
import { copyButton } from '../components/clipboard.js';
import { dialog } from '../components/dialog.js';
import { button, el, replace } from '../core/dom.js';
import { count, counted } from '../core/format.js';
import { Digits, parseJson } from '../core/json.js';
import { readable } from './attribute_value.js';

/** Characters shown before a fold: of a whole value, and of a string inside JSON. */
const [TEXT_CHARS_MAX, STRING_CHARS_MAX] = [8000, 600];
/** Entries of one object or array per click. */
const ENTRIES_MAX = 100;
/** Nodes of the tree that start unfolded. The others are built when they are opened. */
const OPEN_MAX = 40;

/** @param {string} title @param {string} text */
export function openReader(title, text) {
  const whole = parsed(text);
  const json = whole ?? parsed(closed(text));
  dialog(
    title,
    el('div.tools', copyButton(text), el('span.soft', counted(text.length, 'character'), json && !whole && ', truncated')),
    el('div.value', { tabindex: 0 }, json ? entries(Object.entries(json), { open: OPEN_MAX }) : folded(readable(text), TEXT_CHARS_MAX)),
  ).classList.add('reader');
}

/** The object or array that the text is, if any. @param {string} text */
const parsed = (text) => (/^\s*[[{]/.test(text) ? parseJson(text) : undefined);

/** Closes the string and the brackets that are open where an SDK or the node has truncated JSON. @param {string} text */
function closed(text) {
  const kept = text.replace(/\\(u[\da-f]{0,3})?$/i, '');
  /** @type {string[]} */
  const open = [];
  for (const [sign] of kept.matchAll(/\\.|["[\]{}]/g)) {
    if (sign === open.at(-1)) open.pop();
    else if (open.at(-1) !== '"') open.push({ '[': ']', '{': '}' }[sign] ?? sign);
  }
  return kept + open.reverse().join('');
}

/** A button that is replaced by more content. @param {string} label @param {() => Child} content */
function more(label, content) {
  const place = el('span', { tabindex: -1 });
  return replace(
    place,
    button(label, () => replace(place, content()).focus({ preventScroll: true }), { class: 'more' }),
  );
}

/** @param {string} text @param {number} max */
const folded = (text, max) => [
  text.slice(0, max),
  text.length > max && more(`${count(text.length - max)} more characters`, () => text.slice(max)),
];

/** @param {[string, unknown][]} all @param {{ open: number }} budget @returns {Child} */
function entries(all, budget) {
  const rows = all.slice(0, ENTRIES_MAX).map(([key, value]) => {
    const isScalar = typeof value !== 'object' || !value || value instanceof Digits;
    if (isScalar) return el('div', el('span.key', `${key}: `), folded(String(value), STRING_CHARS_MAX));
    const inner = Object.entries(value);
    const body = el('div');
    const ontoggle = () => body.firstChild ?? replace(body, entries(inner, { open: OPEN_MAX }));
    budget.open -= 1;
    const open = budget.open >= 0;
    if (open) replace(body, entries(inner, budget));
    return el('details', { open, ontoggle }, el('summary.key', `${key} (${count(inner.length)})`), body);
  });
  return [rows, all.length > ENTRIES_MAX && more(`${count(all.length - ENTRIES_MAX)} more`, () => entries(all.slice(ENTRIES_MAX), budget))];
}
