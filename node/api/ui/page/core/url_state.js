/**
 * The page's state lives in the query string, so that a link restores the view. Reading
 * and writing a query string is pure; `read`, `href` and `go` use the current URL.
 */

/**
 * One optional field per URL parameter; `map`, `errors`, `incidents`, `agents`, `status` and `usage` may be empty.
 * @typedef {object} State
 * @property {string} [since] Window until now: `15m`, `1h`
 * @property {string} [start] Window from, in Unix seconds
 * @property {string} [end] Without it, `start` is the onset of an incident: the window begins before it and ends now
 * @property {string} [tenant]
 * @property {string} [clusters] `all`, or the names of the clusters to query. Without it, only the node's own
 * @property {string} [env] Only this deployment environment
 * @property {string} [service] A service's page; on the map, the service in the middle
 * @property {string} [namespace] That of `service`, if its name needs one; on the map without a service, only this namespace
 * @property {string} [endpoint] The page of this operation of `service`
 * @property {string} [peer] The page of a database, queue or external host
 * @property {string} [type] That of `peer`: `queue`, `outside`, or a database's system
 * @property {string} [overlay] `week`: the charts also show the same window of last week
 * @property {string} [errors] The list of error groups, of all services or of `service`
 * @property {string} [only] The status of the listed error groups
 * @property {string} [error] The id of an error group. `service` makes it quicker to find; `endpoint`, `peer` and `origin` narrow it
 * @property {string} [origin] `service`: the failures that `service` saw first, also in its calls
 * @property {string} [system] That of the database `peer` of an error group
 * @property {string} [instrumentation]
 * @property {string} [incidents]
 * @property {string} [incident] The id of a record
 * @property {string} [list] Rows of the search, `spans` or `traces`, where the query does not decide
 * @property {string} [chart] In a list: the metrics query, without its filter, of the chart that the reader came from
 * @property {string} [spss] The most spans that are listed of each trace
 * @property {string} [counted] The figure whose link has opened this search
 * @property {string} [q] Search; in a trace, the filter that marks spans
 * @property {string} [saved] The list of saved work, or the id of a saved query; in a search, the saved query that it comes from
 * @property {string} [revision] That of `saved` when it was opened
 * @property {string} [trace] Trace id
 * @property {string} [uuid] The id was typed as a UUID, so it is also looked up as a value
 * @property {string} [file] The dropped file; a trace id selects one of its traces
 * @property {string} [span] Selected span
 * @property {string} [find] Text to find in the trace, or among the error groups
 * @property {string} [view] `chat`, `flame`, `events`, `statistics` or `linked`
 * @property {string} [from] Zoom, nanoseconds since the trace's start
 * @property {string} [to]
 * @property {string} [closed] Comma-separated span ids of collapsed rows
 * @property {string} [with] The other trace of a comparison
 * @property {string} [map] Filter of the map
 * @property {string} [agents]
 * @property {string} [conversation] Conversation id
 * @property {string} [status]
 * @property {string} [usage]
 * @property {string} [versions] Service whose versions are compared
 * @property {string} [old] Version, where it is not the node's default
 * @property {string} [new]
 * @property {string} [ago] The old requests are those of so much earlier
 * @property {string} [sort] Column of the search, descending; ascending with the suffix `.asc`
 * @property {string} [panel] Side panel of the search: `differences` or `breakdown`
 * @property {string} [by] Attribute of the breakdown; in a comparison, the attributes and parameters to show even if they are ids
 */

/** @typedef {{ [K in keyof State]?: string | number | null }} Changes */

/** The parameters, in their order in the URL. */
/** @type {(keyof State)[]} */
const FIELDS = [
  'trace',
  'uuid',
  'file',
  'with',
  'span',
  'q',
  'map',
  'errors',
  'error',
  'incidents',
  'incident',
  'agents',
  'conversation',
  'status',
  'usage',
  'instrumentation',
  'namespace',
  'service',
  'endpoint',
  'peer',
  'type',
  'system',
  'origin',
  'versions',
  'old',
  'new',
  'ago',
  'only',
  'overlay',
  'list',
  'chart',
  'spss',
  'counted',
  'sort',
  'panel',
  'by',
  'find',
  'view',
  'from',
  'to',
  'closed',
  'saved',
  'revision',
  'since',
  'start',
  'end',
  'env',
  'clusters',
  'tenant',
];

/** @param {string} search @returns {State} */
export function parse(search) {
  const params = new URLSearchParams(search);
  /** @type {State} */
  const state = {};
  for (const field of FIELDS) {
    const value = params.get(field);
    if (value !== null) state[field] = value;
  }
  return state;
}

/** The query string of a state, with its `?`; minimally escaped, because users read and share it. @param {Changes} state */
export function written(state) {
  const parts = FIELDS.flatMap((field) => {
    const text = encodeURIComponent(state[field] ?? '')
      .replace(/%20/g, '+')
      .replace(/%(2C|3A|2F)/g, decodeURIComponent);
    return (state[field] ?? null) === null ? [] : text ? `${field}=${text}` : field;
  });
  return `?${parts.join('&')}`;
}

/** The fields for which `counted` holds. */
const COUNTED_BY = /** @type {const} */ (['q', 'since', 'start', 'end', 'env', 'clusters', 'tenant']);

/**
 * The state after `changes`: window, environment, clusters and tenant stay unless changed; all other fields are dropped.
 * @param {State} now
 * @param {Changes} changes
 * @returns {State}
 */
export function next(now, changes) {
  const { since, start, end, env, clusters, tenant } = now;
  // A window is replaced as a whole, so that old and new bounds never mix.
  const isOther = 'since' in changes || 'start' in changes || 'end' in changes;
  const state = parse(written({ ...(!isOther && { since, start, end }), env, clusters, tenant, ...changes }));
  if (state.counted === now.counted && COUNTED_BY.some((field) => state[field] !== now[field])) delete state.counted;
  return state;
}

export const read = () => parse(location.search);

/**
 * A relative URL. Only window, environment, clusters and tenant are kept: `href({ trace: id })` is that trace and nothing else,
 * `href({ ...read(), span: id })` the current screen with another span. `null` removes a parameter.
 * @param {Changes} changes
 */
export const href = (changes) => written(next(read(), changes));

/**
 * A window from one moment to another, in whole seconds, rounded outwards.
 * @param {number} fromMs
 * @param {number} toMs
 */
export const between = (fromMs, toMs) => ({ since: null, start: Math.floor(fromMs / 1000), end: Math.ceil(toMs / 1000) });

/**
 * Changes the URL as `href` does and redraws. `push: false` adds no history entry: for a change that is no screen of
 * its own, such as folds and zoom.
 * @param {Changes} changes
 * @param {{ push?: boolean }} [options]
 */
export function go(changes, { push = true } = {}) {
  const address = href(changes);
  if (push && address !== written(read())) history.pushState(null, '', address);
  else history.replaceState(history.state, '', address);
  dispatchEvent(new PopStateEvent('popstate'));
}

/** @type {Record<string, number>} */
const SECONDS = { s: 1, m: 60, h: 3600, d: 86400 };

/**
 * A time range in the form of the API's parameters.
 * @typedef {object} Window
 * @property {Record<string, string | number>} params `since`, or `start` and `end`
 * @property {number} seconds How long it is
 * @property {boolean} isLive Whether it ends now
 * @property {number} [onset] Unix seconds at which its incident began
 */

/** The time before an onset that is shown with it. */
export const LEAD_SECONDS = 1800;

/**
 * The window of a state. A window that ends now is requested with `since` alone: an `end` in whole seconds would hide the newest spans.
 * @param {State} state
 * @param {string} [otherwise] The default if the URL has no window
 * @returns {Window}
 */
export function windowOf(state, otherwise = '1h') {
  const [start, end] = [Math.floor(Number(state.start)), Math.ceil(Number(state.end ?? Date.now() / 1000))];
  if (start && end > start && state.end === undefined) {
    const seconds = end - start + LEAD_SECONDS;
    return { params: { since: `${seconds}s` }, seconds, isLive: true, onset: start };
  }
  if (start && end > start) return { params: { start, end }, seconds: end - start, isLive: false };
  const since = /^[1-9]\d{0,5}[smhd]$/.exec(state.since ?? '')?.[0] ?? otherwise;
  return { params: { since }, seconds: parseInt(since) * SECONDS[since.slice(-1)], isLive: true };
}

/** The window between two Unix seconds, rounded outwards. @param {number} from @param {number} to @returns {Window} */
export const fixedWindow = (from, to) => ({
  params: { start: Math.floor(from), end: Math.ceil(to) },
  seconds: Math.ceil(to) - Math.floor(from),
  isLive: false,
});

/**
 * The start and end of a window, in Unix milliseconds.
 * @param {Window} window
 * @returns {[fromMs: number, toMs: number]}
 */
export function edges({ params, seconds }) {
  const to = params.end ? Number(params.end) * 1000 : Date.now();
  return [to - seconds * 1000, to];
}
