/**
 * The vertices of the map, as texts that can be compared and used as keys: a name, a type and a namespace with tabs between them. A
 * service has no type. Pure.
 */

/** @import { ServiceId } from '../core/requests.js' */

/** Names may have tabs of their own. They are escaped with a character that hardly any name has. @param {string} part */
const escaped = (part) => part.replaceAll('␛', '␛e').replaceAll('\t', '␛t');

/** @param {...string} parts */
export const toVertex = (...parts) => parts.map(escaped).join('\t');

/** The inverse of `toVertex`. @param {string} vertex */
export const partsOf = (vertex) => vertex.split('\t').map((part) => part.replaceAll('␛t', '\t').replaceAll('␛e', '␛'));

/** A service's vertex has an empty type, if it needs a namespace. @param {ServiceId} id */
export const vertexOf = ({ service, namespace }) => (namespace === undefined ? toVertex(service) : toVertex(service, '', namespace));

/** The inverse of `vertexOf`. Any other vertex is the `service` as a whole. @param {string} vertex @returns {ServiceId} */
export function serviceAt(vertex) {
  const [service, type, namespace] = partsOf(vertex);
  if (type) return { service: vertex };
  return namespace === undefined ? { service } : { service, namespace };
}

/** Whether a vertex is this service, or one of its name. @param {string} vertex @param {ServiceId} id */
export function isAt(vertex, { service, namespace }) {
  const own = serviceAt(vertex);
  return own.service === service && (namespace === undefined || namespace === (own.namespace ?? namespace));
}
