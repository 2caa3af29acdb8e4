/** The header's choice of an environment. It is hidden while the spans name fewer than two. */

import { headerCounts } from '../core/counts.js';
import { el, replace } from '../core/dom.js';
import { environmentName, hasEnvironment } from '../core/environment.js';
import { acceptedReader } from '../core/settings.js';
import { Scope } from '../core/scope.js';
import { go, read } from '../core/url_state.js';

const NAMES_MAX = 200;
/** The names of one window are listed at most this often. */
const LISTED_MS = 60_000;

/** @param {HTMLSelectElement} select */
export function environmentPicker(select) {
  /** @type {{ reader?: string, key?: string, names: string[] }} */
  let known = { names: [] };
  select.addEventListener('change', () => go({ ...read(), env: select.value || null }));

  function draw() {
    const { env = '' } = read();
    const names = [...new Set(['', env, ...(known.reader === acceptedReader() ? known.names : [])])].sort();
    select.hidden = !hasEnvironment(read()) || (!env && names.length < 3);
    replace(
      select,
      names.map((value) => el('option', { value, selected: value === env }, environmentName(value) || 'All environments')),
    );
  }

  /** A failure is ignored, and the next screen asks again. */
  async function load() {
    const [reader, scope] = [acceptedReader(), new Scope(read())];
    const key = JSON.stringify([reader, read().clusters, scope.window.params, Math.floor(Date.now() / LISTED_MS)]);
    if (!reader || key === known.key || !hasEnvironment(read())) return;
    const counts = await headerCounts(scope).catch(() => undefined);
    if (counts) known = { reader, key, names: counts.environments.slice(0, NAMES_MAX) };
    draw();
  }

  return { draw, load };
}
