/** The map of many services: a card for each namespace, and calls with whole namespaces as their ends. */

/** @import { Changes } from '../core/url_state.js' */
/** @import { Call } from './layout.js' */
import { namespaceName, serviceLabel } from '../components/colour.js';
import { el } from '../core/dom.js';
import { count, counted, percent } from '../core/format.js';
import { ERRORS_BAD, unhealthyFirst } from '../core/requests.js';
import { href } from '../core/url_state.js';
import { merged } from './calls.js';
import { serviceAt, toVertex } from './vertex.js';

/** @typedef {{ name: string, namespace: string, requests: number, failed: number }} Service */

/** Services on all cards together, and the least on one. */
const [LISTED, LISTED_MIN] = [60, 4];

/**
 * The calls with each service outside `open` replaced by its namespace. Pure.
 * @param {Call[]} calls
 * @param {Map<string, Service>} services
 * @param {string} [open] Without it, only the calls between namespaces remain
 */
export function collapsed(calls, services, open) {
  /** Beside an open namespace, another is drawn once as a caller and once as a callee. @param {string} vertex @param {string} side */
  function end(vertex, side) {
    const namespace = services.get(vertex)?.namespace;
    return namespace === undefined || namespace === open ? vertex : toVertex(namespace, 'namespace', open === undefined ? '' : side);
  }
  const kept = open === undefined ? calls.filter(({ from, to }) => services.has(from) && services.has(to)) : calls;
  return merged(
    kept.map((call) => ({ ...call, from: end(call.from, 'from'), to: end(call.to, 'to') })).filter(({ from, to }) => from !== to),
  );
}

/**
 * Causes of a change come first, then unhealthy services, then the busiest; and namespaces in the order of their first service.
 * @param {Service[]} services
 * @param {string[]} blamed
 * @param {Changes} map The address of the whole map
 * @param {boolean} isBrief Lists only the first services
 */
export function namespaceCards(services, blamed, map, isBrief) {
  const ordered = unhealthyFirst(services, ({ name, failed, requests }) => [blamed.includes(name) ? Infinity : failed, requests]);
  const groups = Map.groupBy(ordered, ({ namespace }) => namespace);
  /** @param {Service} service */
  const isUnhealthy = ({ name, failed, requests }) => blamed.includes(name) || failed / requests >= ERRORS_BAD;
  const cards = Array.from(groups, ([namespace, own]) => {
    const unhealthy = own.filter(isUnhealthy).length;
    const rows = own.slice(0, isBrief ? Math.max(LISTED_MIN, LISTED / groups.size) : Infinity).map((service) => {
      const { name, failed, requests } = service;
      const errors = blamed.includes(name) ? '! cause' : failed > 0 && percent(failed / requests);
      const cells = [
        el(`span.${isUnhealthy(service) ? 'error' : 'soft'}`, errors),
        el('span.number', { title: 'Requests' }, count(requests)),
      ];
      return el('li', el('a', { href: href({ ...map, ...serviceAt(name) }) }, el('span.cut', serviceLabel(serviceAt(name).service)), cells));
    });
    const title = el('a', { href: href({ ...map, namespace }) }, el('b', namespaceName(namespace)));
    return el(
      `section.card.${unhealthy > 0 ? 'unhealthy' : ''}`,
      el('h2', title, ' ', unhealthy > 0 ? el('span.error', `${unhealthy} of ${own.length} unhealthy`) : counted(own.length, 'service')),
      el('ol.traces', rows),
    );
  });
  return [el('p.soft', 'Each service has its share of failures and its number of requests.'), el('div.namespaces', cards)];
}
