/**
 * What a figure is about: tenant, environment, service, namespace, origin and time. Requests for counts and links take them from here.
 *
 * Invariant: a link to spans has the window that the node has counted, which may be wider than the chosen one. A link to a screen has
 * the chosen window, so that it goes on following the present.
 */

/** @import { Changes, State, Window } from './url_state.js' */
import { hasEnvironment } from './environment.js';
import { clock } from './format.js';
import { inService, operationIs } from './requests.js';
import { thinningNote } from './thinning.js';
import { allowed, searchWindow } from './time_range.js';
import { withFilter } from './traceql.js';
import { edges, fixedWindow, href, windowOf } from './url_state.js';

/** @typedef {Partial<Record<'service' | 'namespace' | 'operation' | 'origin' | 'peer' | 'type' | 'system', string>>} Only Narrows counts or errors */

/** The window of a screen whose address names none. @param {Changes} address */
export function defaultWindow({ map, incidents, q }) {
  if (map !== undefined) return '15m';
  return incidents !== undefined ? '24h' : searchWindow(String(q ?? ''));
}

export class Scope {
  /** The widest range that was counted for this scope, or for one that is derived from it. @type {{ window?: Window }} */
  #counted = {};

  /** @param {State} state @param {Only} only @param {Window} [fixed] Replaces the window of the state in requests and links to spans */
  constructor(state, only = {}, fixed) {
    this.state = hasEnvironment(state) ? state : { ...state, env: undefined };
    this.only = only;
    this.fixed = fixed;
  }

  /** The scope of a screen about the service in its address, or about all. @param {State} state */
  static ofService(state) {
    const { service, namespace } = state;
    return new Scope(state, service === undefined ? {} : { service, namespace });
  }

  /** A window from an onset grows, so it is computed anew. */
  get window() {
    return this.fixed ?? windowOf(this.state, defaultWindow(this.state));
  }

  /** The service, as an address has it. */
  get id() {
    const { service = '', namespace } = this.only;
    return { service, namespace };
  }

  /** The filter for the spans of the service or endpoint. */
  get spans() {
    const { service, operation } = this.only;
    if (service === undefined) return '{ }';
    return withFilter(`{ ${inService(this.id)} }`, operation === undefined ? '' : operationIs(operation));
  }

  /** @param {Only} only @param {Pick<State, 'env' | 'tenant'>} [place] */
  narrowed(only, place) {
    return this.#derived(new Scope({ ...this.state, ...place }, { ...this.only, ...only }, this.fixed));
  }

  /** @param {Window} window */
  during(window) {
    return this.#derived(new Scope(this.state, this.only, window));
  }

  /** @param {Scope} scope */
  #derived(scope) {
    scope.#counted = this.#counted;
    return scope;
  }

  /** @param {{ start: number, end: number }} times Unix seconds */
  between({ start, end }) {
    return this.during(fixedWindow(start, end));
  }

  /** The scope of an answer to a request of this scope. @param {{ start: number, end: number }} answer */
  countedIn(answer) {
    const scope = this.between(answer);
    if (!this.fixed && scope.window.seconds > (this.#counted.window?.seconds ?? 0)) this.#counted.window = scope.window;
    return scope;
  }

  /** The address of a screen. @param {Changes} screen @returns {Changes} */
  addressOf(screen) {
    const { start, end, env = null, tenant = null } = this.state;
    const own = defaultWindow(this.state);
    const since = this.state.since ?? (start || own === defaultWindow(screen) ? null : own);
    return { since, start, end, env, tenant, ...screen };
  }

  /** @param {Changes} screen */
  link(screen) {
    return href(this.addressOf(screen));
  }

  /** The address of a search. @param {string} q @param {Changes} [more] @returns {Changes} */
  searchOf(q, more) {
    return this.addressOf({ q, ...(this.fixed && { since: null, start: null, end: null, ...this.fixed.params }), ...more });
  }

  /** @param {string} q @param {Changes} [more] */
  searchLink(q, more) {
    return href(this.searchOf(q, more));
  }

  /** The link of a count. Where a search may find fewer spans or only estimate them, it shows this count too. @param {string} q @param {number} count */
  countLink(q, count) {
    const { window } = this;
    return this.searchLink(q, { counted: thinningNote(window) || allowed(window) !== window ? Math.round(count) : null });
  }

  /** Says which time was counted, if that is more than a fixed window that was chosen. */
  get note() {
    const [chosen, counted] = [windowOf(this.state), this.#counted.window ?? this.window];
    const [fromMs, toMs] = edges(counted);
    const isWider = !chosen.isLive && (fromMs < edges(chosen)[0] || toMs > edges(chosen)[1]);
    return thinningNote(counted) + (isWider ? `Counts are stored in whole intervals, so these may cover ${clock(fromMs)} to ${clock(toMs)}. ` : '');
  }
}
