/**
 * The entry point and router: opens the screen that the URL names, and owns the header, keyboard shortcuts and paste handling.
 *
 * A screen is a module with `open(root, state, context)`. A screen is reopened when its subject changes (another trace, another
 * query or window) and notified of every other URL change by `update`.
 */

import { between, edges, go, href, LEAD_SECONDS, parse, read, windowOf } from './core/url_state.js';
import { endRequests } from './core/api_client.js';
import { loadSettings, settings } from './core/settings.js';
import { keepingFocus, keepReadersPlace } from './core/reading.js';
import { defaultWindow } from './core/scope.js';
import { loadThinning } from './core/thinning.js';
import { finishSignIn, takeTokenFromUrl } from './core/sign_in.js';
import { claimsOf, sessionToken, shareToken, signOut } from './core/token.js';
import { enterVisit, restoreScroll } from './core/visit.js';
import { agentsLink } from './components/agents_link.js';
import { copyButton } from './components/clipboard.js';
import { clusterPicker } from './components/cluster_picker.js';
import { dialog } from './components/dialog.js';
import { environmentPicker } from './components/environment_picker.js';
import { queryInput, rememberSearch } from './components/query_input.js';
import { el, hasModifier, replace, set, table } from './core/dom.js';
import { clock, iso, isUtc, store, stored, zoneName } from './core/format.js';
import { errorView } from './components/error_view.js';
import { idIn, queryOf, seeksWords, typedOf } from './core/traceql.js';
import { savedBar } from './saved/bar.js';

/** @import { State } from './core/url_state.js' */

/**
 * The frame's services for a screen.
 * @typedef {object} Context
 * @property {(text: string) => void} announce Announces the text to screen readers
 * @property {(keys: Keys) => void} keys The screen's own keys while it is open, by `KeyboardEvent.key`
 * @property {(text: string) => void} title Sets the title of the tab
 * @property {(query: string) => void} edit Puts a query into the box, ready for one more condition
 */

/** @typedef {Record<string, [what: string, run: () => void]>} Keys `{ f: ['Find', focusFind] }` */

/** @typedef {{ update?: (state: State) => void, close?: () => void } | void} Screen */

/** @typedef {{ open: (root: HTMLElement, state: State, context: Context) => Screen }} Module */

/** @type {Record<string, () => Promise<Module>>} */
const MODULES = {
  home: () => import('./overview/overview.js'),
  'service-page': () => import('./service/service.js'),
  endpoint: () => import('./endpoint/endpoint.js'),
  peer: () => import('./peer/peer.js'),
  errors: () => import('./errors/errors.js'),
  'error-group': () => import('./errors/group.js'),
  instrumentation: () => import('./instrumentation/instrumentation.js'),
  incident: () => import('./incidents/record.js'),
  incidents: () => import('./incidents/incidents.js'),
  search: () => import('./search/search.js'),
  saved: () => import('./saved/saved.js'),
  trace: () => import('./trace/trace.js'),
  file: () => import('./trace/file.js'),
  compare: () => import('./compare/compare.js'),
  map: () => import('./map/map.js'),
  agents: () => import('./agents/agents.js'),
  conversation: () => import('./agents/conversation.js'),
  versions: () => import('./versions/versions.js'),
  status: () => import('./status/status.js'),
  usage: () => import('./usage/usage.js'),
};

/** @type {Record<string, string>} */
const WINDOWS = { '15m': '15 min', '1h': '1 h', '6h': '6 h', '24h': '24 h', '7d': '7 days', '14d': '14 days', '30d': '30 days' };
/** Longer or fixed windows wait for the tenant's range limits and thinned time. */
const SHORT_WINDOW_SECONDS = 3600;
/** Late enough not to compete with the first screen of a large store. */
const PRELOAD_AFTER_MS = 8000;

/** The screens that no window changes. */
const TIMELESS = ['trace', 'compare', 'file', 'incident', 'status', 'usage', 'saved'];

/**
 * The screen that a URL names, and the parameters whose change reopens it.
 * @param {State} state
 * @returns {[name: string, ...about: (string | undefined)[]]}
 */
function screenOf(state) {
  const { trace, file, with: other, map, agents, conversation, status, usage, q, service, versions, old, new: next, since, start, end } = state;
  if (file !== undefined) return ['file', file];
  if (trace !== undefined) return other === undefined ? ['trace', trace] : ['compare', trace, other];
  if (status !== undefined) return ['status'];
  if (usage !== undefined) return ['usage'];
  if (agents !== undefined) return ['agents', since, start, end];
  if (conversation !== undefined) return ['conversation', conversation, since, start, end];
  if (versions !== undefined) return ['versions', versions, state.namespace, old, next, state.ago, since, start, end];
  if (state.error) return ['error-group', state.error, service, state.namespace, state.origin, state.endpoint, state.peer, since, start, end];
  if (state.errors !== undefined) return ['errors', since, start, end];
  if (state.incident) return ['incident', state.incident];
  if (state.incidents !== undefined) return ['incidents', since, start, end];
  if (map !== undefined) return ['map', map, since, start, end];
  if (q !== undefined) return ['search', q, state.list, state.spss, since, start, end];
  if (state.saved !== undefined) return ['saved', state.saved];
  if (state.instrumentation !== undefined) return ['instrumentation', service, state.namespace, since, start, end];
  if (state.peer !== undefined) return ['peer', state.peer, state.type, since, start, end];
  if (state.endpoint !== undefined) return ['endpoint', service, state.namespace, state.endpoint, since, start, end];
  return [service === undefined ? 'home' : 'service-page', service, state.namespace, since, start, end];
}

/** @type {(id: string) => any} */
const byId = (id) => document.getElementById(id);
const queryBox = queryInput('Trace id, TraceQL or any value', submit, true);
const environments = environmentPicker(byId('environment'));
const drawClusters = clusterPicker(byId('clusters'));
const agents = agentsLink(/** @type {HTMLElement} */ (document.querySelector('[data-screen=agents]')));
const savedQueries = savedBar(byId('saved'));
/** @param {string} text */
const announce = (text) => void (byId('said').textContent = text);

/** @param {string} text */
function submit(text) {
  const id = idIn(text);
  if (!id) rememberSearch(text.trim());
  const q = queryOf(text);
  // The address keeps a value as it was typed, and not its pattern.
  go(id ?? (q !== text.trim() && seeksWords(q) ? { q: text.trim(), since: null } : { q }));
}

/** The URL with absolute times, so that it shows the same data later. */
function permalink() {
  const state = read();
  const window = windowOf(state, defaultWindow(state));
  const end = Math.ceil(edges(window)[1] / 1000);
  return new URL(href({ ...state, since: null, start: end - window.seconds, end }), location.href).href;
}

/** The open screen. @type {{ about: string, screen?: Screen, keys: Keys }} */
let open = { about: '', keys: {} };

/** Loads the modules that the first screens do not need. An upgrade of the node would take them away from an open page. */
function preloadRest() {
  for (const link of document.querySelectorAll('link[data-later]:not([rel])')) link.setAttribute('rel', 'modulepreload');
}

async function draw() {
  enterVisit();
  const state = read();
  const [name, ...what] = screenOf(state);
  const about = JSON.stringify([name, state.tenant, state.clusters, state.env, ...what]);
  frame(state, name);
  if (open.about === about) {
    open.screen?.update?.(state);
    restoreScroll();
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
  if (!['home', 'map', 'service-page'].includes(name)) preloadRest();
  const loading = showView();
  try {
    const module = await MODULES[name]();
    if (state.start || windowOf(state, defaultWindow(state)).seconds > SHORT_WINDOW_SECONDS) await Promise.all([loading, loadThinning()]);
    if (open !== mine) return;
    // The retention is known only now.
    if (name === 'search' && seeksWords(queryOf(state.q ?? ''))) frame(read(), name);
    const place = el(`div.screen.${name}`);
    mine.screen = keepingFocus(byId('screen'), () => {
      replace(byId('screen'), place);
      // The URL may have changed while the module was loaded.
      return module.open(place, read(), context);
    });
    restoreScroll();
    // The screen has asked for its counts by now, and the header may share them.
    await loading;
    if (open === mine) savedQueries.load();
    if (open === mine) await environments.load();
    if (open === mine) agents.load();
  } catch (error) {
    replace(
      byId('screen'),
      errorView(error, () => location.reload()),
    );
  }
}

/** The text that the address has last put into the box. */
let boxText = '';

/**
 * Updates the header from the URL.
 * @param {State} state
 * @param {string} name
 */
function frame(state, name) {
  const { trace, q = '', tenant, start, end, since } = state;
  /** @type {NodeListOf<HTMLAnchorElement>} */
  const links = document.querySelectorAll('[data-screen]');
  for (const link of links) {
    const { q, map, errors, incidents, agents, instrumentation, status, usage, saved } = parse(link.search);
    // An open incident may have begun before the current window.
    const own = incidents === undefined ? { q, map, errors, agents, instrumentation, status, usage, saved } : { incidents, since: null };
    set(link, { href: href(own), 'aria-current': link.dataset.screen === name ? 'page' : null });
  }
  // A change within a screen must not overwrite what is being typed.
  const typed = trace ?? typedOf(q);
  if (typed !== boxText || document.activeElement !== queryBox.input) queryBox.set(typed);
  boxText = typed;
  drawClusters();
  environments.draw();
  agents.draw();
  savedQueries.draw(name);
  byId('share').hidden = trace !== undefined || ['status', 'usage', 'file', 'saved'].includes(name);
  byId('window').hidden = TIMELESS.includes(name);
  byId('tenant').hidden = tenant === undefined;
  byId('tenant').value = tenant ?? '';
  const fixed = start && (end ? `${clock(Number(start) * 1000)} – ${clock(Number(end) * 1000)}` : `${clock((Number(start) - LEAD_SECONDS) * 1000)} – now`);
  const chosen = fixed || (since ?? defaultWindow(state));
  const options = { ...WINDOWS, [chosen]: WINDOWS[chosen] ?? chosen, choose: 'Custom range…' };
  replace(
    byId('window'),
    Object.entries(options).map(([value, text]) => el('option', { value, selected: value === chosen }, text)),
  );
  byId('zone').textContent = zoneName();
}

/** Names the reader's view in the header, which then lacks the screens that cover the whole tenant. */
async function showView() {
  await loadSettings();
  drawClusters();
  const { view } = settings;
  const rows = view.map(({ grant, spans, hide }) => [grant, el('code', spans), hide.join(', ')]);
  const note = el('p', 'You see the spans of these grants. In your traces, the spans of others are grey and have no details.');
  const onclick = () => dialog('Your view', note, table('', { Grant: '', Spans: '', 'Hidden attributes': '' }, rows));
  const names = view.map(({ grant }) => grant.replace(/.*[/:]/, ''));
  replace(set(byId('view'), { hidden: view.length === 0, onclick }), `View: ${names.join(', ')}`);
  for (const link of document.querySelectorAll('[data-screen=usage], [data-screen=status]')) link.toggleAttribute('hidden', view.length > 0);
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
    ['Drop a file', 'Open the traces saved in it'],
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
  // Fields keep pasted text, except for a trace id in the empty query box.
  if (target instanceof Element && target.matches('input, textarea') && (target !== queryBox.input || queryBox.input.value)) return;
  const id = idIn(event.clipboardData?.getData('text') ?? '');
  if (!id) return;
  event.preventDefault();
  go(id);
});

addEventListener('dragover', (event) => event.dataTransfer?.types.includes('Files') && event.preventDefault());
addEventListener('drop', async (event) => {
  const files = [...(event.dataTransfer?.files ?? [])];
  if (files.length === 0) return;
  event.preventDefault();
  (await import('./trace/file.js')).choose(files);
});

/** Links within the page change the URL without a reload. */
addEventListener('click', (event) => {
  const link = event.target instanceof Element ? event.target.closest('a') : null;
  const address = link?.getAttribute('href');
  if (event.defaultPrevented || hasModifier(event) || event.shiftKey || !address?.startsWith('?')) return;
  event.preventDefault();
  if (address !== location.search) history.pushState(null, '', address);
  draw();
});

const { dataset } = document.documentElement;
/** Each theme with its icon and the next one. @type {Record<string, [sign: string, next: string]>} */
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
    // Every screen shows times, so it is reopened.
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
set(byId('tenant'), { onchange: () => go({ ...read(), tenant: byId('tenant').value.trim() || null, clusters: null, env: null }) });
set(byId('ask'), { onsubmit: (event) => event.preventDefault() });
set(byId('sign-out'), { onclick: signOut });
addEventListener('token', showUser);
addEventListener('token', () => showView().then(environments.load));
addEventListener('token', () => loadSettings().then(savedQueries.load));
// A link that differs only in its fragment does not load the document again.
addEventListener('popstate', () => (takeTokenFromUrl() ? location.reload() : draw()));

function showUser() {
  const token = sessionToken();
  const { email, preferred_username: name, sub } = claimsOf(token);
  set(byId('sign-out'), { hidden: !token, title: `Signed in ${sub ? `as ${email ?? name ?? sub}` : 'with a token'}` });
}

useTheme(dataset.theme ?? 'system');
replace(byId('ask'), queryBox.element);
replace(byId('share'), copyButton(permalink, 'Copy link', 'Copy link with fixed times'));
keepReadersPlace(byId('screen'));
shareToken();
takeTokenFromUrl();
showUser();
setTimeout(preloadRest, PRELOAD_AFTER_MS);
finishSignIn().then(draw);
