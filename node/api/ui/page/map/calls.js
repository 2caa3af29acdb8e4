/** The calls between services, from the node's counts, with the queries that find their spans. Their waits are in `waits.js`. */

/** @import { Counts, Row } from '../core/counts.js' */
/** @import { Scope } from '../core/scope.js' */
/** @import { ServiceId } from '../core/requests.js' */
/** @import { Call } from './layout.js' */
import { namespaceName, serviceTitle } from '../components/colour.js';
import { countCell, shareCell } from '../components/tables.js';
import { el } from '../core/dom.js';
import { duration } from '../core/format.js';
import { maxOf } from '../core/lists.js';
import { FAILURE, shortIds, unhealthyFirst } from '../core/requests.js';
import { withFilter } from '../core/traceql.js';
import { partsOf, toVertex, vertexOf } from './vertex.js';

/** @param {Row} row @returns {ServiceId} */
const calleeOf = ({ peer, peerNamespace }) => ({ service: peer, namespace: peerNamespace });

/** The calls that a filter counts are its own spans, and those that it answers. @param {Row} row @param {string} filter @param {string} condition */
function spansOf(row, filter, condition) {
  const own = withFilter(withFilter(filter, row.filter), condition);
  if (row.query && filter === '{ }') return condition ? `${row.query} | { ${condition} }` : row.query;
  if (filter === '{ }' || row.type !== 'service') return own;
  return `${own} || (${withFilter(filter, 'kind = server')} < ${withFilter(`{ ${row.filter} }`, condition)})`;
}

/** The services at the ends of some calls. @param {Row[]} rows @returns {ServiceId[]} */
export const servicesIn = (rows) => [...rows, ...rows.filter(({ type }) => type === 'service').map(calleeOf)];

/**
 * Pure. Of thousands of calls few are shown, so their queries are built on demand.
 * @param {Row} row
 * @param {string} filter
 * @param {ReturnType<typeof shortIds>} [idOf]
 * @returns {Omit<Call, 'scope'>}
 */
export function callOf(row, filter, idOf = shortIds([])) {
  const { type, peer, system } = row;
  const service = vertexOf(idOf(row));
  const database = peer ? toVertex(peer, system || type) : toVertex(system ?? '', type);
  const untraced = type === 'database' ? database : toVertex(peer, type === 'host' ? 'outside' : 'queue');
  const vertex = type === 'service' ? vertexOf(idOf(calleeOf(row))) : untraced;
  const [from, to] = type === 'consumes' ? [vertex, service] : [service, vertex];
  return {
    from,
    to,
    namespaces: type === 'consumes' ? { to: row.namespace } : { from: row.namespace, to: row.peerNamespace },
    get q() {
      return spansOf(row, filter, '');
    },
    get failed() {
      return spansOf(row, filter, FAILURE);
    },
    calls: Math.round(row.count),
    errors: row.failed / row.count,
    p95: row.p95 * 1e9,
  };
}

/** Pure. @param {Counts} counts @param {string} filter @param {ServiceId[]} [others] Further services that vertices must tell apart @returns {Call[]} */
export function callsIn({ rows, scope }, filter, others = []) {
  const idOf = shortIds([...servicesIn(rows), ...others]);
  // The node's query for calls into an environment has that environment already, and finds spans outside of it.
  const anywhere = scope.narrowed({}, { env: undefined });
  return rows.map((row) => Object.assign(callOf(row, filter, idOf), { scope: row.query && filter === '{ }' ? anywhere : scope }));
}

/**
 * One call for each pair of vertices, the busiest first. Its p95 is the largest among the parts that have 5 % of its calls,
 * and its wait the largest of all.
 * @param {Call[]} calls
 */
export function merged(calls) {
  const pairs = Map.groupBy(
    calls.toSorted((a, b) => b.calls - a.calls),
    ({ from, to }) => `${from}\n${to}`,
  );
  const all = Array.from(pairs.values(), (parts) => {
    const calls = parts.reduce((sum, part) => sum + part.calls, 0);
    const errors = parts.map((part) => part.calls * part.errors);
    const p95 = maxOf(parts.filter((part, at) => at === 0 || part.calls * 20 >= calls).map((part) => part.p95));
    const { failed } = parts[errors.indexOf(maxOf(errors))];
    const waits = parts.flatMap(({ wait = NaN }) => (wait >= 0 ? wait : []));
    return {
      ...parts[0],
      ...(waits.length > 0 && { wait: maxOf(waits) }),
      failed,
      calls,
      errors: errors.reduce((sum, part) => sum + part) / calls,
      p95,
    };
  });
  return all.sort((a, b) => b.calls - a.calls);
}

/** @param {Scope} scope @param {string} vertex @param {string} [known] The namespace of a service, which these calls may not need to tell it apart */
export function vertexLabel(scope, vertex, known) {
  const [name, type, namespace] = partsOf(vertex);
  if (type === 'namespace') return [namespaceName(name), el('span.soft', ` ${type}`)];
  return type
    ? [el('a', { href: scope.link({ peer: name, type }) }, name), el('span.soft', ` ${type}`)]
    : el('a', { href: scope.link({ service: name, namespace: namespace ?? (known || null) }) }, serviceTitle({ service: name, namespace }));
}

/** @param {Scope} scope @param {Call} call @param {'from' | 'to'} end */
export const endLabel = (scope, call, end) => vertexLabel(scope, call[end], call.namespaces?.[end]);

/** @param {Call} call */
export const hasWait = ({ wait = NaN }) => wait >= 0;

/** @param {Call[]} calls */
export const callColumns = (calls) => ({
  Calls: 'number',
  Errors: 'number',
  p95: 'number',
  ...(calls.some(hasWait) && { [calls[0].isRecentWait ? 'Recent wait p95' : 'Wait p95']: 'number' }),
});

/** @param {Call} call */
export const callCells = ({ scope, q, failed, calls, errors, p95, wait = NaN }) => [
  countCell(scope, q, calls),
  errors > 0 ? shareCell(scope, failed, { failed: errors * calls, count: calls }) : '–',
  duration(p95),
  ...(wait >= 0 ? [duration(wait)] : []),
];

/** @param {Call[]} calls @param {(call: Call) => boolean} [isUrgent] */
export const byHealth = (calls, isUrgent) =>
  unhealthyFirst(calls, (call) => [isUrgent?.(call) ? Infinity : call.errors * call.calls, call.calls]);
