/** A panel that scans spans. Among too many it scans a part of the window; its heading then names that part and offers the whole. */

/** @import { Counts } from '../core/counts.js' */
/** @import { Window } from '../core/url_state.js' */
import { ApiError } from '../core/api_client.js';
import { quickPart } from '../core/counts.js';
import { button, el } from '../core/dom.js';
import { clock, inSeconds } from '../core/format.js';
import { allowed } from '../core/time_range.js';
import { edges } from '../core/url_state.js';
import { panel } from './panel.js';
import { refresh } from './tables.js';

/** Blocks keep the traces of one service, and those with errors, together. Up to these sizes, scanning for them is quick in any store. */
const SELECTED_MAX = 200_000;
const SELECTIVE_SECONDS_MAX = 6 * 3600;

/**
 * @typedef {object} Scope
 * @property {Window} whole
 * @property {Counts} [counts]
 * @property {number} selected The requests or calls that the scan is about
 * @property {number[]} [points] By step, if a part should lie where they are
 */
/** @typedef {(part: Window, isPart: boolean) => Promise<string[]>} Scan Returns the reasons why its result is partial */

/** @param {string} name @param {string} title @param {HTMLElement} body @param {() => Promise<Scope>} scopeOf @param {Scan} scan */
export function scanPanel(name, title, body, scopeOf, scan) {
  const said = el('span.soft.scanned');
  let wantsWhole = false;
  let wasRefused = false;

  function scanWhole() {
    wantsWhole = true;
    self.load();
  }

  /** @param {Window} part @param {Window} most @param {Window} whole */
  function describe(part, most, whole) {
    const [from, to] = edges(part);
    const isNewest = to >= edges(whole)[1] - 60_000;
    refresh(
      said,
      part !== whole && (isNewest ? `only the newest ${inSeconds(part.seconds)} ` : `only ${clock(from)} to ${clock(to)} `),
      part !== most && button(`Scan ${inSeconds(most.seconds)}`, scanWhole, { class: 'more' }),
    );
  }

  /** @returns {Promise<string[]>} */
  async function load() {
    const { whole, counts, selected, points } = await scopeOf();
    const most = allowed(allowed(whole), 'search');
    const quick = wantsWhole ? most : quickPart(most, counts, points);
    const isSelective = !wasRefused && selected <= SELECTED_MAX && most.seconds <= SELECTIVE_SECONDS_MAX;
    const part = isSelective ? most : quick;
    try {
      const lacks = await scan(part, part !== most);
      describe(part, most, whole);
      return lacks;
    } catch (error) {
      if (part === quick || !(error instanceof ApiError) || error.wants) throw error;
      wasRefused = true;
      return load();
    }
  }

  const self = panel(name, [el('div.heading', el('h2', title), said), body], load);
  return self;
}
