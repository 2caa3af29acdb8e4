/** The table of error groups, and the panel that has it on home and on the pages of services, endpoints and peers. */

/** @import { Group, Groups, Status } from '../core/errors.js' */
/** @import { Scope } from '../core/scope.js' */
import { serviceLabel } from '../components/colour.js';
import { sparkline } from '../components/line_chart.js';
import { panel } from '../components/panel.js';
import { countCell, pagedTable } from '../components/tables.js';
import { ratesOf } from '../core/counts.js';
import { el, replace } from '../core/dom.js';
import { loadGroups, messageOf, operationOf } from '../core/errors.js';
import { clock, count, counted, shortId } from '../core/format.js';
import { shortIds } from '../core/requests.js';

const ROWS = 5;
/** A panel whose heading links to the complete list loads fewer groups. */
const LINKED_GROUPS_MAX = 15;
const GROUPS_MAX = 200;

/** @type {Record<Status, { label: string, class: string }>} */
export const STATUSES = {
  new: { label: 'New', class: 'error' },
  regressed: { label: 'Regressed', class: 'warning' },
  ongoing: { label: 'Ongoing', class: 'soft' },
  unknown: { label: 'Too little history', class: 'soft' },
};

/** The badge of a new error says whether a release has brought it. @param {Group} group */
export function statusBadge({ status, introducedBy }) {
  if (introducedBy && status === 'new') {
    return el('span.badge.error', { title: `Earlier releases did not have it, and it began with ${introducedBy}` }, 'New in release');
  }
  return el(`span.badge.${STATUSES[status].class}`, STATUSES[status].label);
}

/** The warning that an error may be older than its first known occurrence; empty for a new one. @param {Group} group */
export function historyNote({ status, historyStart, introducedBy }) {
  if (status === 'new' || introducedBy) return '';
  const known = historyStart ? `are known since ${clock(historyStart * 1000)}` : 'could not all be read';
  return `The errors of this service ${known}, so this one may be older.`;
}

/** @param {Group} group @param {Groups} answer @param {string} [namespace] Only if the name of the service needs it */
function cellsOf(group, answer, namespace) {
  const { id, service, examples } = group;
  const { scope } = answer;
  const { operation: endpoint, ...only } = scope.only;
  // The list may lack a namesake's groups, so links have every namespace.
  const own = { service, namespace: group.namespace || namespace };
  const q = `{ ${group.filter} }`;
  const operation = operationOf(group);
  const isHandled = group.failedRequests === 0;
  const title = messageOf(group) + (isHandled ? '\nIt has failed no request.' : '');
  const exampleLinks = examples.map(({ traceID: trace, spanID: span }) =>
    el('a', { href: scope.link({ trace, span }), title: 'Example trace' }, el('code', shortId(trace).slice(0, 6))),
  );
  return {
    Operation: el('a.cut.plain', { href: scope.link(own), title: operation }, serviceLabel(service, operation, namespace)),
    Message: el(isHandled ? 'a.soft' : 'a.error', { href: scope.link({ error: id, ...only, ...own, endpoint }), title }, messageOf(group)),
    Status: statusBadge(group),
    Count: countCell(scope, q, group.count),
    'Over time': sparkline(ratesOf(answer, group.counts), 'failed'),
    'First seen': el('time', { title: historyNote(group) || null }, clock(group.firstSeen * 1000)),
    'Last seen': el('time', clock(group.lastSeen * 1000)),
    'First release': group.firstRelease && el('span.cut', { title: group.firstRelease }, group.firstRelease),
    Examples: el('span.links', el('a', { href: scope.searchLink(q, { panel: 'breakdown' }) }, 'Group by'), exampleLinks),
  };
}

/** @param {number} rows Those shown at first @param {string} empty @param {{ hasRelease?: boolean }} [options] */
export function errorsTable(rows, empty, { hasRelease = false } = {}) {
  const table = pagedTable('error-groups', {}, rows, empty);
  const note = el('p.soft.range');
  /** @param {Groups} answer */
  function show(answer) {
    const { groups } = answer;
    const hasStatus = groups.some(({ status }) => status !== 'unknown');
    const columns = {
      Operation: '',
      Message: 'message',
      ...(hasStatus && { Status: '' }),
      Count: 'number',
      'Over time': 'curve',
      'First seen': 'first-seen',
      'Last seen': 'last-seen',
      ...(hasRelease && { 'First release': 'release' }),
      Examples: 'examples',
    };
    const idOf = shortIds(answer.groups);
    /** @param {Group} group */
    const row = (group) => () => Object.entries(cellsOf(group, answer, idOf(group).namespace)).flatMap(([head, cell]) => (head in columns ? [cell] : []));
    table.show(groups.map(row), columns);
    replace(note, groups.length > 0 && !hasStatus && 'Too little history to tell which of these are new.');
  }
  return { element: el('div', table.element, note), show };
}

/** The links from a panel's heading to the Errors page. @param {Groups} answer */
function listLinks({ groupCount, statusCounts, scope }) {
  const { service, namespace } = scope.only;
  /** @param {Status} [only] */
  const href = (only) => scope.link({ errors: '', service, namespace, only });
  const urgent = /** @type {const} */ (['new', 'regressed']).filter((status) => statusCounts[status] > 0);
  return [
    urgent.map((only) => el(`a.${STATUSES[only].class}`, { href: href(only) }, `${count(statusCounts[only])} ${only}`)),
    groupCount > 0 && el('a', { href: href() }, counted(groupCount, 'group')),
  ];
}

/** The scope of the errors of all services, or of one with those of its calls. @param {Scope} scope */
export const listedErrors = (scope) => (scope.only.service === undefined ? scope : scope.narrowed({ origin: 'service' }));

/** @param {string} title @param {() => Promise<Scope>} scopeOf @param {boolean} [isListed] Whether the Errors page has the same groups */
export function errorsPanel(title, scopeOf, isListed = false) {
  const { element, show } = errorsTable(ROWS, 'No span has failed.');
  const summary = el('span.links.soft');
  return panel('failures', [el('div.heading', el('h2', title), summary), element], async () => {
    const scope = await scopeOf();
    const answer = await loadGroups(isListed ? listedErrors(scope) : scope, { limit: isListed ? LINKED_GROUPS_MAX : GROUPS_MAX });
    const { groups, groupCount } = answer;
    show(answer);
    replace(summary, isListed ? listLinks(answer) : groups.length < groupCount && `the first ${groups.length} of ${count(groupCount)}`);
    return [answer.lack];
  });
}
