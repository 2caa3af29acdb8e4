/** The clusters that a screen covers. The address names them as `clusters`, and the API client passes them on in a header. Pure. */

/** The resource attribute in which the node names the cluster of a span. */
export const SOURCE_KEY = 'vivace.source';

const MERGED_ROUTES = /^\/api\/(counts|errors|incidents|metrics|search|v2\/)/;
const ANALYSES = /^\/api\/(changes|compare|calltree|instrumentation)/;

/** Whether a screen obeys the choice. @param {import('./url_state.js').State} state */
export const hasClusters = ({ file, status, usage }) => (file ?? status ?? usage) === undefined;

/** Whether the node merges the answers of several clusters on this route. @param {string} path */
export const isMerged = (path) => MERGED_ROUTES.test(path);

/** Whether this route reads spans, but only those of the node's own cluster. @param {string} path */
export const isLocalAnalysis = (path) => ANALYSES.test(path);

/** The choices of the selector as values and texts. @param {string[]} names The node's own cluster first @param {string} chosen */
export function clusterChoices([own = 'This cluster', ...remote], chosen) {
  const choices = new Map([['', own], ...remote.map((name) => /** @type {const} */ ([name, name])), ['all', 'All clusters']]);
  return [...choices.set(chosen, choices.get(chosen) ?? chosen)];
}
