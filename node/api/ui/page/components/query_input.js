/**
 * The input for a trace id or TraceQL, with autocomplete from the data: attribute names and values, each filtered by
 * the conditions that were typed before.
 *
 * Tab or Enter accepts the marked proposal, Esc closes the list, Enter without a mark submits.
 */

import { read, windowOf } from '../core/url_state.js';
import { fetchJson, pause } from '../core/api_client.js';
import { el, replace, set } from '../core/dom.js';
import { attempt } from './error_view.js';
import { store, stored } from '../core/format.js';
import { allowed } from '../core/time_range.js';
import { ANY_ATTRIBUTE, aroundNextCondition, attribute, fieldOf, isQueryable, literal, placeAt, tokens } from '../core/traceql.js';

/** @import { Place } from '../core/traceql.js' */

/** @typedef {[text: string, note: string]} Proposal */

const SHOWN_MAX = 50;
/** Debounce after the last key. */
const WAIT_MS = 80;
/** Cache of the last request and answer of each kind. @type {Record<string, [string, Promise<Proposal[]>]>} */
const last = {};

/** @type {Proposal[]} */
const OPERATORS = [
  ['>', 'children'],
  ['>>', 'descendants'],
  ['<', 'parents'],
  ['<<', 'ancestors'],
  ['->>', 'spans that these link to'],
  ['<<-', 'spans that link to these'],
  ['&->>', 'these, and the spans they link to'],
  ['&<<-', 'these, and the spans that link to them'],
];
/** Names that the node's list of tags lacks. @type {Proposal[]} */
const COMPUTED = [
  ...ANY_ATTRIBUTE.map((name) => /** @type {Proposal} */ ([name, 'any attribute'])),
  ['span:running', 'has no end yet'],
  ['link:wait', 'since the linked span ended'],
  ['span:wait', 'since the parent ended'],
];

/** @param {Place} place @returns {Promise<Proposal[]>} */
async function proposals({ kind, name, before }) {
  if (kind === 'operator') return OPERATORS;
  if (name === 'span:running') return ['true', 'false'].map((text) => [text, '']);
  if (kind === 'none' || COMPUTED.some(([text]) => text === name)) return [];
  const params = { q: before, ...allowed(windowOf(read())).params };
  const key = JSON.stringify([name, params, read().tenant, read().clusters]);
  if (last[kind]?.[0] !== key) last[kind] = [key, kind === 'name' ? attributeNames(params).then(withComputed) : attributeValues(name, params)];
  return last[kind][1].catch((error) => {
    delete last[kind];
    throw error;
  });
}

/** @param {Proposal[]} names */
const withComputed = (names) => [...new Map([...names, ...COMPUTED])];

/** @param {Record<string, string | number>} params @returns {Promise<Proposal[]>} */
export async function attributeNames(params) {
  /** @type {{ scopes?: { name: string, tags: string[] }[] }} */
  const { scopes = [] } = await fetchJson('/api/v2/search/tags', params);
  return scopes.flatMap(({ name: scope, tags }) =>
    tags.filter(isQueryable).map((tag) => (scope === 'intrinsic' ? [tag, ''] : [attribute(scope, tag), scope])),
  );
}

/** @param {string} name @param {Record<string, string | number>} params @returns {Promise<Proposal[]>} */
export async function attributeValues(name, params) {
  // The node decodes the name twice, as some clients encode it twice.
  const encoded = encodeURIComponent(name.replaceAll('%', '%25'));
  /** @type {{ tagValues?: { type: string, value: string }[] }} */
  const { tagValues = [] } = await fetchJson(`/api/v2/search/tag/${encoded}/values`, params);
  const comparable = tagValues.filter(({ type, value }) => type !== 'float' || Number.isFinite(Number(value)));
  return comparable.map(({ type, value }) => (type === 'string' ? [literal(value), ''] : [value, type]));
}

/**
 * Proposals that contain the typed text, ordered by its position and then by length.
 * @param {Proposal[]} all
 * @param {string} typed
 */
function matching(all, typed) {
  const wanted = typed.replace(/^["\x60]/, '').toLowerCase();
  /** @param {Proposal} one */
  const rank = ([text]) => text.toLowerCase().indexOf(wanted) + text.length / 1000 + (ANY_ATTRIBUTE.includes(text) ? 0.5 : 0);
  const found = all.filter(([text]) => text.toLowerCase().includes(wanted));
  return found.sort((a, b) => rank(a) - rank(b)).slice(0, SHOWN_MAX);
}

const RECENT_MAX = 8;
const RECENT = 'recent';

/** Searches name a tenant's data, so each tenant has its own list. */
const recentKey = () => `${RECENT}.${read().tenant ?? ''}`;
const recentSearches = () => stored(recentKey())?.split('\n') ?? [];

/** @param {string} text */
export function rememberSearch(text) {
  const line = text.replaceAll('\n', ' ');
  /** @param {string} query */
  const meaningOf = (query) => tokens(query).map((token) => token.text).join(' ');
  // The list has a line for each search, but a line break may end a comment or be part of a key.
  if (line && meaningOf(line) === meaningOf(text)) store(recentKey(), [...new Set([line, ...recentSearches()])].slice(0, RECENT_MAX).join('\n'));
}

let boxes = 0;

/**
 * An input for one attribute or intrinsic, which takes a key with or without its scope.
 * @param {string} label
 * @param {import('../core/scope.js').Scope} scope
 * @param {(field: string) => void} choose
 */
export function attributeInput(label, scope, choose) {
  boxes += 1;
  const names = el('datalist', { id: `attributes${boxes}` });
  const listNames = async () => replace(names, (await attributeNames(allowed(scope.window).params)).map(([value]) => el('option', { value })));
  /** @type {HTMLInputElement} */
  const input = el('input.box', {
    list: names.id,
    'aria-label': label,
    placeholder: label,
    onfocus: () => names.hasChildNodes() || attempt(names, listNames),
    onchange() {
      const key = input.value.trim();
      input.value = '';
      if (key) choose(fieldOf(key));
    },
  });
  return el('span.attribute-input', input, names);
}

/** @param {string} label @param {(text: string) => void} submit @param {boolean} [offersRecent] Lists recent searches while the input is empty */
export function queryInput(label, submit, offersRecent = false) {
  boxes += 1;
  const id = `proposals${boxes}`;
  const list = el('ul.proposals', { id, role: 'listbox', 'aria-label': 'Proposals', hidden: true });
  /** @type {HTMLTextAreaElement} */
  const input = el('textarea.box', {
    rows: 1,
    role: 'combobox',
    'aria-label': label,
    placeholder: label,
    'aria-autocomplete': 'list',
    'aria-expanded': 'false',
    'aria-controls': id,
    autocomplete: 'off',
    autocapitalize: 'off',
    spellcheck: false,
    enterkeyhint: 'search',
    oninput: propose,
    onclick: propose,
    onfocus: () => input.value || propose(),
    onblur: close,
    onkeydown: pressed,
  });
  /** @type {Proposal[]} */
  let offered = [];
  /** @type {Place} */
  let place;
  let marked = -1;
  let keys = 0;

  /** @param {Proposal[]} proposals */
  function offer(proposals) {
    offered = proposals;
    list.hidden = offered.length === 0;
    set(input, { 'aria-expanded': !list.hidden });
    replace(
      list,
      offered.map(([text, note], at) => {
        /** @param {Event} event */
        const onmousedown = (event) => {
          event.preventDefault();
          take(at);
        };
        return el('li', { id: `${id}-${at}`, role: 'option', onmousedown }, el('code.cut', text), el('span', note));
      }),
    );
    // With nothing typed, Tab must move the focus and Enter must submit.
    mark(offered.length > 0 && place.typed ? 0 : -1);
  }

  function close() {
    keys += 1;
    offer([]);
  }

  /** @param {number} to */
  function mark(to) {
    marked = to;
    [...list.children].forEach((option, at) => set(option, { 'aria-selected': at === to }));
    list.children[to]?.scrollIntoView({ block: 'nearest' });
    set(input, { 'aria-activedescendant': to < 0 ? null : `${id}-${to}` });
  }

  async function propose() {
    keys += 1;
    const mine = keys;
    try {
      await pause(WAIT_MS);
      if (mine !== keys) return;
      place = placeAt(input.value, input.selectionStart ?? input.value.length);
      /** @type {Proposal[]} */
      const found =
        offersRecent && !input.value ? recentSearches().map((text) => [text, RECENT]) : matching(await proposals(place), place.typed);
      // A single proposal that equals the typed text is hidden.
      if (mine === keys) offer(found.length === 1 && found[0][0] === place.typed ? [] : found);
    } catch {
      // Completion is optional; the search itself reports errors.
      close();
    }
  }

  /** @param {number} at */
  function take(at) {
    const [text, note] = offered[at];
    if (note === RECENT) {
      close();
      submit(text);
      return;
    }
    const after = input.value.slice(place.to);
    const before = `${input.value.slice(0, place.from)}${text}${after.startsWith(' ') ? '' : ' '}`;
    input.value = before + after;
    input.setSelectionRange(before.length, before.length);
    close();
  }

  /** @param {KeyboardEvent} event */
  function pressed(event) {
    const { key } = event;
    const isOpen = offered.length > 0;
    const step = { ArrowDown: 1, ArrowUp: -1 }[key];
    if (key === 'Escape' && isOpen) close();
    else if (key === 'Escape') input.blur();
    else if (step && isOpen) mark((Math.max(marked, step < 0 ? 0 : -1) + step + offered.length) % offered.length);
    else if (key === 'ArrowDown') propose();
    else if (marked >= 0 && !event.shiftKey && (key === 'Tab' || key === 'Enter')) take(marked);
    else if (key === 'Enter') {
      close();
      submit(input.value);
    } else return;
    event.preventDefault();
  }

  return {
    element: el('div.combo', input, list),
    input,
    /** @param {string} text */
    set(text) {
      input.value = text;
    },
    /** Places the caret for one more condition in the first filter. @param {string} query */
    extend(query) {
      const [before, after] = aroundNextCondition(query);
      input.value = before + after;
      input.focus();
      input.setSelectionRange(before.length, before.length);
      propose();
    },
  };
}
