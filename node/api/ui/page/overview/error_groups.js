/** The table of error groups, and the panel that has it on home and on the pages of services, endpoints and peers. */

/** @import { Only } from '../core/counts.js' */
/** @import { Group, Groups, Status } from '../core/errors.js' */
/** @import { Changes, Window } from '../core/url_state.js' */
import { serviceLabel } from '../components/colour.js';
import { sparkline } from '../components/line_chart.js';
import { panel } from '../components/panel.js';
import { pagedTable, refresh } from '../components/tables.js';
import { ratesOf } from '../core/counts.js';
import { el } from '../core/dom.js';
import { loadGroups, messageOf, operationOf } from '../core/errors.js';
import { clock, count, counted, shortId } from '../core/format.js';
import { href } from '../core/url_state.js';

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

/** @param {Group} group */
export const statusBadge = ({ status }) => el(`span.badge.${STATUSES[status].class}`, STATUSES[status].label);

/** The warning that an error may be older than its first known occurrence; empty for a new one. @param {Group} group */
export function historyNote({ status, historyStart }) {
  if (status === 'new') return '';
  const known = historyStart ? `are known since ${clock(historyStart * 1000)}` : 'could not all be read';
  return `The errors of this service ${known}, so this one may be older.`;
}

/** @param {Group} group @param {Groups} answer @param {boolean} hasRelease */
function cellsOf(group, answer, hasRelease) {
  const { id, service, examples } = group;
  const q = `{ ${group.filter} }`;
  const operation = operationOf(group);
  const exampleLinks = examples.map(({ traceID: trace, spanID: span }) =>
    el('a', { href: href({ trace, span }), title: 'Example trace' }, el('code', shortId(trace).slice(0, 6))),
  );
  return [
    el('a.cut.plain', { href: href({ service }), title: operation }, serviceLabel(service, operation)),
    el('a.error', { href: href({ error: id, service }), title: messageOf(group) }, messageOf(group)),
    statusBadge(group),
    el('a.count', { href: href({ q }), title: 'Show spans' }, count(group.count)),
    sparkline(ratesOf(answer, group.counts), 'failed'),
    el('time', { title: historyNote(group) || null }, clock(group.firstSeen * 1000)),
    el('time', clock(group.lastSeen * 1000)),
    ...(hasRelease ? [group.firstRelease && el('span.cut', { title: group.firstRelease }, group.firstRelease)] : []),
    el('span.links', el('a', { href: href({ q, panel: 'breakdown' }) }, 'Group by'), exampleLinks),
  ];
}

/** @param {number} rows Those shown at first @param {string} empty @param {{ hasRelease?: boolean }} [options] */
export function errorsTable(rows, empty, { hasRelease = false } = {}) {
  const columns = {
    Operation: '',
    Message: 'message',
    Status: '',
    Count: 'number',
    'Over time': 'curve',
    'First seen': '',
    'Last seen': 'last-seen',
    ...(hasRelease && { 'First release': 'release' }),
    Examples: '',
  };
  const { element, show } = pagedTable('error-groups', columns, rows, empty);
  /** @param {Groups} answer @param {Group[]} [groups] */
  const showGroups = (answer, groups = answer.groups) => show(groups.map((group) => () => cellsOf(group, answer, hasRelease)));
  return { element, show: showGroups };
}

/** The links from a panel's heading to the Errors page. @param {Groups} answer @param {Changes} list */
function listLinks({ groupCount, statusCounts }, list) {
  const urgent = /** @type {const} */ (['new', 'regressed']).filter((status) => statusCounts[status] > 0);
  return [
    urgent.map((only) => el(`a.${STATUSES[only].class}`, { href: href({ ...list, only }) }, `${count(statusCounts[only])} ${only}`)),
    groupCount > 0 && el('a', { href: href(list) }, counted(groupCount, 'group')),
  ];
}

/**
 * @param {string} title
 * @param {Only & { origin?: 'service' }} only
 * @param {() => Promise<Window>} rangeOf
 * @param {Changes} [list] The address of the same groups on the Errors page
 */
export function errorsPanel(title, only, rangeOf, list) {
  const { element, show } = errorsTable(ROWS, 'No span has failed.');
  const summary = el('span.links.soft');
  return panel('failures', [el('div.heading', el('h2', title), summary), element], async () => {
    const answer = await loadGroups(await rangeOf(), { ...only, limit: list ? LINKED_GROUPS_MAX : GROUPS_MAX });
    const { groups, groupCount } = answer;
    show(answer);
    refresh(summary, list ? listLinks(answer, list) : groups.length < groupCount && `the ${groups.length} most frequent of ${count(groupCount)}`);
    return [answer.lack];
  });
}
