/** The chosen environment, as a condition that the API client adds to every filter of a screen's queries. Pure. */

import { equals, filtersOf, withFilter } from './traceql.js';

export const ENVIRONMENT = ['resource.deployment.environment.name', 'resource.deployment.environment'];

/** The API's name for the spans without an environment. */
export const NO_ENVIRONMENT = '(none)';

/** @param {string} name */
export const environmentName = (name) => (name === NO_ENVIRONMENT ? '(no environment)' : name);

/** Whether a screen obeys the choice. A trace is shown whole, wherever it ran. @param {import('./url_state.js').State} state */
export const hasEnvironment = ({ trace, file, status, usage }) => (trace ?? file ?? status ?? usage) === undefined;

/** @param {string} query @param {string} [name] Without it, the query stays as it is */
export function inEnvironment(query, name) {
  if (!name) return query;
  // As in the node's counts, the former attribute applies only without the current one.
  const [current, former] = ENVIRONMENT;
  const condition =
    name === NO_ENVIRONMENT ? `!(${current} > "" || ${former} > "")` : `(${equals(current, name)} || (${equals(former, name)} && !(${current} > "")))`;
  let [result, done] = ['', 0];
  for (const { from, to } of filtersOf(query)) {
    result += query.slice(done, from) + withFilter(query.slice(from, to), condition);
    done = to;
  }
  return result + query.slice(done);
}
