/** The chosen environment, as a condition that the API client adds to every filter of a screen's queries. Pure. */

import { literal, tokens, withFilter } from './traceql.js';

export const ENVIRONMENT = ['resource.deployment.environment.name', 'resource.deployment.environment'];

/** Whether a screen obeys the choice. A trace is shown whole, wherever it ran. @param {import('./url_state.js').State} state */
export const hasEnvironment = ({ trace, file, status, usage }) => (trace ?? file ?? status ?? usage) === undefined;

/** @param {string} query @param {string} [name] Without it, the query stays as it is */
export function inEnvironment(query, name) {
  if (!name) return query;
  const condition = `(${ENVIRONMENT.map((field) => `${field} = ${literal(name)}`).join(' || ')})`;
  let [result, done, open] = ['', 0, -1];
  for (const { text, from, to } of tokens(query)) {
    if (text === '{') open = from;
    else if (text === '}' && open >= done) {
      result += query.slice(done, open) + withFilter(query.slice(open, to), condition);
      done = to;
    }
  }
  return result + query.slice(done);
}
