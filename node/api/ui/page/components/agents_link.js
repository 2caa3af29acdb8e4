/** The header's link to *Agents*, which is offered once this browser has seen a tenant's spans with the attributes of a language model. */

import { fetchJson } from '../core/api_client.js';
import { store, stored } from '../core/format.js';
import { acceptedReader } from '../core/settings.js';
import { allowed } from '../core/time_range.js';
import { read, windowOf } from '../core/url_state.js';

const MODEL_KEY = /^(gen_ai|llm|ai|openinference)\./;
/** The names are listed at most this often. */
const LISTED_MS = 5 * 60_000;

/** @param {HTMLElement} link */
export function agentsLink(link) {
  const key = () => `agents.${read().tenant ?? ''}`;
  let asked = '';

  const draw = () => void (link.hidden = !stored(key()) && (read().agents ?? read().conversation) === undefined);

  /** A failure is ignored, and a later screen asks again. */
  async function load() {
    const { params } = allowed(windowOf(read()));
    const request = JSON.stringify([acceptedReader(), params, Math.floor(Date.now() / LISTED_MS)]);
    if (!acceptedReader() || stored(key()) || request === asked) return;
    /** @type {{ scopes?: { tags: string[] }[] } | undefined} */
    const names = await fetchJson('/api/v2/search/tags', { scope: 'span', ...params }).catch(() => undefined);
    if (names) asked = request;
    if (names?.scopes?.some(({ tags }) => tags.some((tag) => MODEL_KEY.test(tag)))) store(key(), 'seen');
    draw();
  }

  return { draw, load };
}
