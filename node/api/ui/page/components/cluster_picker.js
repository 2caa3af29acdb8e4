/** The header's choice of the clusters to query. It is hidden while the reader may query only this one. */

import { clusterChoices, hasClusters } from '../core/clusters.js';
import { el, replace } from '../core/dom.js';
import { settings } from '../core/settings.js';
import { go, href, read } from '../core/url_state.js';

/** Returns the function that draws the selector. @param {HTMLSelectElement} select */
export function clusterPicker(select) {
  select.addEventListener('change', () => go({ ...read(), clusters: select.value || null }));
  return () => {
    const { clusters = '' } = read();
    select.hidden = !hasClusters(read()) || (!clusters && settings.clusters.length < 2);
    replace(
      select,
      clusterChoices(settings.clusters, clusters).map(([value, text]) => el('option', { value, selected: value === clusters }, text)),
    );
  };
}

/** A link to the same screen for all clusters, if it leaves out some. @param {string} text */
export const allClustersLink = (text) =>
  settings.clusters.length > 1 && read().clusters !== 'all' && el('a', { href: href({ ...read(), clusters: 'all' }) }, text);
