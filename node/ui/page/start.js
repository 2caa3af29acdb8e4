/**
 * Reads the address and opens the screen that it names; the frame around the screens, keys and paste.
 *
 * A screen is a module with `open(root, state, context)`. It is opened anew when what it is about changes (another trace, another
 * query or window) and told of every other change of the address by `update`.
 */

import { between, go, href, parse, read } from './core/url_state.js';
import { endRequests } from './core/api_client.js';
import { queryInput } from './components/query_input.js';
import { closeButton, el, hasModifier, replace, set, table } from './core/dom.js';
import { clock, iso, isUtc, store, stored, zoneName } from './core/format.js';
import { errorView } from './components/error_view.js';
import { idIn, queryOf } from './core/traceql.js';

/** @import { State } from './core/url_state.js' */

/**
 * What a screen is given.
 * @typedef {object} Context
 * @property {(text: string) => void} announce Tells it to screen readers
 * @property {(keys: Keys) => void} keys The screen's own keys while it is open, by `KeyboardEvent.key`
 * @property {(text: string) => void} title What the window is called
 * @property {(query: string) => void} edit Puts a query into the box, ready for one more condition
 */

/** @typedef {Record<string, [what: string, run: () => void]>} Keys `{ f: ['Find', focusFind] }` */

/** @typedef {{ update?: (state: State) => void, close?: () => void } | void} Screen */

/** @typedef {{ open: (root: HTMLElement, state: State, context: Context) => Screen }} Module */

/** @type {Record<string, () => Promise<Module>>} */
const MODULES = {
  home: () => import('./overview/overview.js'),
  search: () => import('./search/search.js'),
  trace: () => import('./trace/trace.js'),
  compare: () => import('./compare/compare.js'),
  map: () => import('./map/map.js'),
  status: () => import('./status/status.js'),
};

/** @type {Record<string, string>} */
const WINDOWS = { '15m': '15 min', '1h': '1 h', '6h': '6 h', '24h': '24 h' };

/**
 * Which screen an address shows, and what it is about.
 * @param {State} state
 * @returns {[name: string, ...about: (string | undefined)[]]}
 */
function screenOf({ trace, with: other, map, status, q, service, since, start, end }) {
  if (trace !== undefined) return other === undefined ? ['trace', trace] : ['compare', trace, other];
  if (status !== undefined) return ['status'];
  return map !== undefined
    ? ['map', map, since, start, end]
    : q !== undefined
      ? ['search', q, since, start, end]
      : ['home', service, since, start, end];
}

/** @type {(id: string) => any} */
const byId = (id) => document.getElementById(id);
const queryBox = queryInput('Trace id or TraceQL', (text) => go(idIn(text) ?? { q: queryOf(text) }));
/** @param {string} text */
const announce = (text) => void (byId('said').textContent = text);

/** What is open. @type {{ about: string, screen?: Screen, keys: Keys }} */
let open = { about: '', keys: {} };

async function draw() {
  const state = read();
  const [name, ...what] = screenOf(state);
  const about = JSON.stringify([name, state.tenant, ...what]);
  frame(state, name);
  if (open.about === about) {
    open.screen?.update?.(state);
    return;
  }
  endRequests();
  open.screen?.close?.();
  /** @type {typeof open} */
  const mine = { about, keys: {} };
  open = mine;
  /** @type {Context} */
  const context = {
    announce,
    keys: (keys) => void (mine.keys = keys),
    title: (text) => void (document.title = text ? `${text} · Vivace` : 'Vivace'),
    edit: queryBox.extend,
  };
  context.title('');
  try {
    const module = await MODULES[name]();
    if (open !== mine) return;
    const place = el(`div.screen.${name}`);
    replace(byId('screen'), place);
    // The address may have changed while the module was loaded.
    mine.screen = module.open(place, read(), context);
  } catch (error) {
    replace(
      byId('screen'),
      errorView(error, () => location.reload()),
    );
  }
}

/**
 * The frame says what the address says.
 * @param {State} state
 * @param {string} name
 */
function frame({ trace, q = '', tenant, start, end, since }, name) {
  /** @type {NodeListOf<HTMLAnchorElement>} */
  const links = document.querySelectorAll('[data-screen]');
  for (const link of links) {
    const { q, map, status } = parse(link.search);
    set(link, { href: href({ q, map, status }), 'aria-current': link.dataset.screen === name ? 'page' : null });
  }
  queryBox.set(trace ?? q);
  byId('tenant').hidden = tenant === undefined;
  byId('tenant').value = tenant ?? '';
  const fixed = start && end && `${clock(Number(start) * 1000)} – ${clock(Number(end) * 1000)}`;
  const chosen = fixed || (since ?? (name === 'map' ? '15m' : '1h'));
  const options = { ...WINDOWS, [chosen]: WINDOWS[chosen] ?? chosen, choose: 'From – to …' };
  replace(
    byId('window'),
    Object.entries(options).map(([value, text]) => el('option', { value, selected: value === chosen }, text)),
  );
  byId('zone').textContent = zoneName();
}

/**
 * A dialog that is gone when it is closed.
 * @param {string} title
 * @param {...import('./core/dom.js').Child} children
 */
function dialog(title, ...children) {
  /** @type {HTMLDialogElement} */
  const shown = el(
    'dialog',
    { 'aria-label': title, onclose: () => shown.remove() },
    el(
      'h2',
      title,
      closeButton(() => shown.close()),
    ),
    children,
  );
  document.body.append(shown);
  shown.showModal();
  return shown;
}

function chooseWindow() {
  const { start, end } = read();
  /** @param {string} label @param {number} ms */
  const input = (label, ms) =>
    el('input', { type: 'datetime-local', step: 1, required: true, 'aria-label': label, value: iso(ms).slice(0, 19) });
  const from = set(input('From', start ? Number(start) * 1000 : Date.now() - 3_600_000), { autofocus: true });
  const to = input('To', end ? Number(end) * 1000 : Date.now());
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    const [first, last] = [from, to].map(({ value }) => Date.parse(isUtc() ? `${value}Z` : value));
    if (last > first) {
      shown.close();
      go({ ...read(), ...between(first, last) });
    } else {
      to.setCustomValidity('must be after “From”');
      to.reportValidity();
    }
  };
  const form = el(
    'form.fields',
    { onsubmit, oninput: () => to.setCustomValidity('') },
    el('label', 'From', from),
    el('label', 'To', to),
    el('button', 'Show'),
  );
  const shown = dialog(`Window of time, ${zoneName()}`, form);
}

const areLettersOn = () => stored('letters') !== 'off';

/** @type {Keys} */
const FRAME_KEYS = {
  '/': [
    'Go to the box',
    () => {
      queryBox.input.focus();
      queryBox.input.select();
    },
  ],
  '?': ['Show these keys', showKeys],
};

function showKeys() {
  const keys = Object.entries({ ...FRAME_KEYS, ...open.keys }).map(([key, [what]]) => [key, what]);
  const more = [
    ['Ctrl+V', 'Open the trace whose id is in the clipboard'],
    ['↑ ↓ Home End Enter', 'In lists'],
    ['Esc', 'Close'],
  ];
  /** @type {HTMLInputElement} */
  const check = el('input', {
    type: 'checkbox',
    checked: areLettersOn(),
    onchange: () => store('letters', check.checked ? 'on' : 'off'),
  });
  const rows = [...keys, ...more].map(([key, what]) => [el('kbd', key), what]);
  dialog('Keys', table('', { Key: '', Use: '' }, rows), el('label', check, ' Single letters are keys'));
}

addEventListener('keydown', (event) => {
  const isField = event.target instanceof Element && event.target.closest('input, textarea, select, dialog');
  if (event.defaultPrevented || hasModifier(event) || isField || !areLettersOn()) return;
  const key = open.keys[event.key] ?? FRAME_KEYS[event.key];
  if (!key) return;
  event.preventDefault();
  key[1]();
});

addEventListener('paste', (event) => {
  const { target } = event;
  // A field takes what is pasted, unless it is the empty box and a trace.
  if (target instanceof Element && target.matches('input, textarea') && (target !== queryBox.input || queryBox.input.value)) return;
  const id = idIn(event.clipboardData?.getData('text') ?? '');
  if (!id) return;
  event.preventDefault();
  go(id);
});

/** Links within the page change the address without loading it anew. */
addEventListener('click', (event) => {
  const link = event.target instanceof Element ? event.target.closest('a') : null;
  const address = link?.getAttribute('href');
  if (event.defaultPrevented || hasModifier(event) || event.shiftKey || !address?.startsWith('?')) return;
  event.preventDefault();
  if (address !== location.search) history.pushState(null, '', address);
  draw();
});

const { dataset } = document.documentElement;
/** Each theme with its sign and the next one. @type {Record<string, [sign: string, next: string]>} */
const THEMES = { system: ['◐', 'light'], light: ['○', 'dark'], dark: ['●', 'system'] };

/** @param {string} theme */
function useTheme(theme) {
  dataset.theme = theme;
  const [sign, next] = THEMES[theme];
  replace(set(byId('theme'), { 'aria-label': `Theme: ${theme}`, title: `Theme: ${theme}. Click for ${next}` }), sign);
}

set(byId('theme'), {
  onclick() {
    const [, next] = THEMES[dataset.theme ?? 'system'];
    store('theme', next);
    useTheme(next);
  },
});
set(byId('zone'), {
  onclick() {
    store('zone', isUtc() ? 'local' : 'utc');
    // Times stand everywhere.
    open.about = '';
    draw();
  },
});
set(byId('window'), {
  onchange() {
    const { value } = byId('window');
    if (value in WINDOWS) go({ ...read(), since: value, start: null, end: null });
    else if (value === 'choose') {
      frame(read(), screenOf(read())[0]);
      chooseWindow();
    }
  },
});
set(byId('tenant'), { onchange: () => go({ ...read(), tenant: byId('tenant').value.trim() || null }) });
set(byId('ask'), { onsubmit: (event) => event.preventDefault() });
addEventListener('popstate', draw);

useTheme(dataset.theme ?? 'system');
replace(byId('ask'), queryBox.element);
draw();
