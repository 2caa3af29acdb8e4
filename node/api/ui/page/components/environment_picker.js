/** The header's choice of an environment. It is hidden while the spans name fewer than two. */

import { fetchJson } from '../core/api_client.js';
import { el, replace } from '../core/dom.js';
import { ENVIRONMENT, hasEnvironment } from '../core/environment.js';
import { acceptedReader } from '../core/settings.js';
import { allowed } from '../core/time_range.js';
import { go, read, windowOf } from '../core/url_state.js';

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
      names.map((value) => el('option', { value, selected: value === env }, value || 'All environments')),
    );
  }

  /** A failure is ignored, and the next screen asks again. */
  async function load() {
    const [reader, { params }] = [acceptedReader(), allowed(allowed(windowOf(read())), 'search')];
    const key = JSON.stringify([reader, params, Math.floor(Date.now() / LISTED_MS)]);
    if (!reader || key === known.key || !hasEnvironment(read())) return;
    const lists = ENVIRONMENT.map((field) => fetchJson(`/api/v2/search/tag/${field}/values`, { ...params, limit: NAMES_MAX }));
    /** @type {{ tagValues?: { value?: string }[] }[] | undefined} */
    const answers = await Promise.all(lists).catch(() => undefined);
    if (answers) known = { reader, key, names: answers.flatMap(({ tagValues = [] }) => tagValues.map(({ value = '' }) => value)) };
    draw();
  }

  return { draw, load };
}
