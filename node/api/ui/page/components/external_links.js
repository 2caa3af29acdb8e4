/** The links of a span, a service or an incident to other tools, as elements. `core/links.js` builds their addresses. */

/** @import { Subject } from '../core/links.js' */
import { el, replace, set } from '../core/dom.js';
import { linksOf, LOGS_MARGIN_MS } from '../core/links.js';
import { loadSettings, settings } from '../core/settings.js';
import { read } from '../core/url_state.js';

/** A graph of an incident shows the normal time before it. */
const INCIDENT_LEAD_MS = 10 * 60_000;

/** @param {() => Subject} subjectNow A window that ends now moves while the page is open, so it is read again before a link is used. */
export function externalLinks(subjectNow) {
  const place = el('span.contents');
  const current = () => linksOf(subjectNow(), settings, read().tenant);
  /** @param {import('../core/links.js').Link} link @param {number} at */
  function anchor({ name, url }, at) {
    const update = () => set(element, { href: current()[at]?.url });
    /** @type {HTMLElement} */
    const element = el('a.external', { href: url, target: '_blank', rel: 'noopener noreferrer', onpointerdown: update, onkeydown: update }, name);
    return element;
  }
  loadSettings().then(() => replace(place, current().map(anchor)));
  return place;
}

/** @param {import('../core/incidents.js').Cause} cause @param {{ id?: string, end: number | null }} incident `end` is in Unix seconds */
export const incidentLinks = ({ service, since, confinedTo }, { id, end }) =>
  externalLinks(() => ({
    page: 'incident',
    service,
    pod: confinedTo.pod,
    incidentId: id,
    fromMs: since * 1000 - INCIDENT_LEAD_MS,
    toMs: end ? end * 1000 + LOGS_MARGIN_MS : Date.now(),
  }));
