/**
 * The interactive part of a trace's screen: the chosen view, the minimap, the details and the box to find text.
 *
 * An action changes fields of the URL, and `update` draws the fields that have changed, so a link restores selection, folds and zoom.
 */

/** @import { Changes } from '../core/url_state.js' */
/** @import { Row } from './tree.js' */
/** @import { View } from './view_state.js' */
import { chat } from '../agents/chat.js';
import { button, el, replace, set } from '../core/dom.js';
import { count } from '../core/format.js';
import { onlyFilter, withFilter } from '../core/traceql.js';
import { go, read } from '../core/url_state.js';
import { inSameTrace } from '../search/filters.js';
import { details } from './details.js';
import { events } from './events.js';
import { findText, nextOf } from './find.js';
import { flame } from './flame.js';
import { linked } from './linked.js';
import { minimap } from './minimap.js';
import { statistics } from './statistics.js';
import { timeline } from './timeline.js';
import { isClosed, rowId, rowsOf } from './view_state.js';

/** More folds would not fit into a URL. */
const FOLDS_MAX = 100;
/** Debounce of URL updates, because browsers rate-limit history changes. */
const WRITE_AFTER_MS = 200;
/** The views by their name in the URL. */
/** @type {[string, string, typeof timeline | typeof chat | typeof flame | typeof events | typeof linked][]} */
const VIEWS = [
  ['', 'Timeline', timeline],
  ['chat', 'Chat', chat],
  ['flame', 'Flame', flame],
  ['events', 'Events', events],
  ['statistics', 'Statistics', statistics],
  ['linked', 'Linked', linked],
];

/** @param {View} view @param {Row} row */
const toggle = ({ toggled }, row) => toggled.delete(row) || toggled.add(row);

/** Opens the search with one more condition, which is on another span unless the selected one has matched. @param {View} view @param {string} condition */
function filter({ matched, selected }, condition) {
  const query = read().q ?? '{ }';
  // No row is marked if all have matched.
  const isSameSpan = onlyFilter(query) && (matched.length === 0 || matched.includes(selected));
  go(isSameSpan ? { q: withFilter(query, condition) } : { q: inSameTrace(query, condition), list: 'traces' });
}

export class Viewer {
  /** @type {ReturnType<(typeof VIEWS)[number][2]> | undefined} */
  current;
  /** The state that was last drawn. @type {Record<string, any>} */
  drawn = { view: 'none' };
  /** Changes not yet written to the URL. @type {Changes} */
  #pending = {};
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #timer;
  #place = el('div.view');
  found = el('output.soft');
  /** @type {HTMLInputElement} */
  find = el('input', {
    type: 'search',
    placeholder: 'Find',
    'aria-label': 'Find in names, ids, keys and values',
    oninput: () => this.change({ find: this.find.value || null }),
    onkeydown: (event) => {
      if (event.key === 'Enter') this.step(this.view.found, event.shiftKey ? -1 : 1);
      else if (event.key === 'Escape') this.focus();
      else return;
      event.preventDefault();
    },
  });

  /** @param {View} view Not zoomed. */
  constructor(view) {
    this.view = view;
    this.length = view.to;
    this.views = VIEWS.filter(([name]) => name !== 'chat' || view.calls.size > 0);
    this.buttons = this.views.map(([name, text]) => button(text, () => this.change({ view: name || null })));
    this.map = minimap(view, this.zoom);
    this.pane = details(view, { select: this.select, filter: (condition) => filter(view, condition), close: this.#leave });
    this.body = el('div.trace-body', this.#place, this.pane.element);
  }

  /** Draws changes now and writes them to the URL after a delay. @param {Changes} changes */
  change(changes) {
    Object.assign(this.#pending, changes);
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.write(), WRITE_AFTER_MS);
    this.update();
  }

  write() {
    clearTimeout(this.#timer);
    const changes = { ...read(), ...this.#pending };
    this.#pending = {};
    go(changes, { push: false });
  }

  update() {
    const { view, find, length, drawn: before } = this;
    this.drawn = { ...read(), ...this.#pending };
    const { closed, from, to, find: text, view: name, span } = this.drawn;
    /** @param {(keyof Changes)[]} fields */
    const differs = (...fields) => fields.some((field) => (before[field] ?? '') !== (this.drawn[field] ?? ''));
    if (differs('closed')) view.toggled = new Set(rowsOf(view.rows, closed, { ofFolds: true }));
    if (differs('from', 'to')) {
      [view.from, view.to] = [Number(from ?? 0), Number(to ?? length)];
      if (!(view.to > view.from && view.from >= 0)) [view.from, view.to] = [0, length];
    }
    this.map.drawZoom();
    if (differs('find')) {
      if (find.value !== (text ?? '')) find.value = text ?? '';
      view.found = findText(view.rows, text ?? '');
    }
    if (differs('view')) this.#open(name);
    else if (differs('closed', 'from', 'to', 'find')) this.current?.draw();
    // Any number of spans may have the id.
    const [named] = differs('span') && span && span !== rowId(view.selected) ? rowsOf(view.rows, span) : [];
    if (named) this.show(named);
    this.#showFound();
  }

  /** @param {string | undefined} name */
  #open(name) {
    const { views, select, fold, zoom } = this;
    const chosen = views.find((each) => each[0] === name) ?? views[0];
    this.current?.close();
    this.current = chosen[2](this.view, { select, fold, zoom, enter: this.#enter });
    replace(this.#place, this.current.element);
    this.current.draw();
    this.current.select();
    this.buttons.forEach((each, at) => set(each, { 'aria-pressed': views[at] === chosen }));
  }

  /** Shows a row, unfolding its ancestors. @param {Row} row */
  show(row) {
    const { view, current } = this;
    view.selected = row;
    const closed = [];
    for (let above = row.parent; above; above = above.parent) if (isClosed(view, above)) closed.push(above);
    closed.forEach((above) => toggle(view, above));
    if (closed.length > 0) current?.draw();
    current?.select();
    this.pane.show();
    this.#showFound();
  }

  /** @param {Row} row */
  select = (row) => {
    this.show(row);
    this.body.classList.add('reading');
    this.change({ span: rowId(row) });
  };

  /** @param {Row} row */
  fold = (row) => {
    toggle(this.view, row);
    this.change({ closed: [...this.view.toggled].slice(-FOLDS_MAX).map(rowId).join(',') || null });
  };

  /** @param {number} from @param {number} to */
  zoom = (from, to) => {
    const isAll = from <= 0 && to >= this.length;
    this.change({ from: isAll ? null : Math.floor(Math.max(0, from)), to: isAll ? null : Math.ceil(Math.max(to, from + 1)) });
  };

  zoomToSelected() {
    const { start, end } = this.view.selected.span;
    const took = end - start || this.length / 1000;
    this.zoom(start - took / 20, Math.min(this.length, start + took * 1.05));
  }

  /** @param {Row[]} among @param {1 | -1} direction */
  step(among, direction) {
    const next = nextOf(among, this.view.selected, direction);
    if (next) this.select(next);
  }

  #showFound() {
    const { view, drawn, found } = this;
    const [at, { length }] = [view.found.indexOf(view.selected) + 1, view.found];
    const text = !drawn.find ? '' : length === 0 ? 'Nothing found' : at > 0 ? `${count(at)} of ${count(length)}` : `${count(length)} found`;
    // Screen readers announce every write, so unchanged text is not written.
    if (found.textContent !== text) found.textContent = text;
  }

  /** In a narrow window, the details overlay the view while they are open. */
  #enter = () => {
    this.body.classList.add('reading');
    /** @type {HTMLElement} */ (this.pane.element.querySelector('.attribute') ?? this.pane.element).focus();
  };

  #leave = () => {
    this.body.classList.remove('reading');
    this.focus();
  };

  focus() {
    /** @type {HTMLElement | null} */ (this.#place.firstElementChild)?.focus();
  }

  close() {
    clearTimeout(this.#timer);
    this.current?.close();
    this.map.close();
  }
}
