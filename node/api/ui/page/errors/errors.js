/** The error groups of a window. The node filters them by status and service, and the page by text. */

/** @import { Groups, Status } from '../core/errors.js' */
import { refresh } from '../components/tables.js';
import { button, el, replace } from '../core/dom.js';
import { hasWords, loadGroups } from '../core/errors.js';
import { count, counted } from '../core/format.js';
import { go, read } from '../core/url_state.js';
import { errorsTable, STATUSES } from '../overview/error_groups.js';
import { keepLoaded } from './live_answer.js';

const ROWS = 50;
const GROUPS_MAX = 500;

/** @param {Groups} answer @param {string} [chosen] */
function statusButtons({ statusCounts }, chosen) {
  const all = Object.values(statusCounts).reduce((sum, groups) => sum + groups, 0);
  const choices = [
    { only: undefined, label: 'All', groups: all },
    ...Object.entries(STATUSES).map(([only, { label }]) => ({ only, label, groups: statusCounts[/** @type {Status} */ (only)] })),
  ];
  const offered = choices.filter(({ only, groups }) => only !== 'unknown' || groups > 0 || only === chosen);
  return offered.map(({ only, label, groups }) => button(`${label} ${count(groups)}`, () => go({ ...read(), only }), { 'aria-pressed': only === chosen }));
}

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const { service, namespace } = state;
  const status = Object.hasOwn(STATUSES, state.only ?? '') ? state.only : undefined;
  const table = errorsTable(ROWS, 'No error group matches in this window.', { hasRelease: true });
  const statuses = el('span.choice');
  const summary = el('p.soft');
  const names = el('datalist', { id: 'services' });
  /** @type {HTMLInputElement} */
  const serviceInput = el('input', {
    list: 'services',
    value: service,
    'aria-label': 'Service',
    placeholder: 'All services',
    onchange: () => go({ ...read(), service: serviceInput.value.trim() || null, namespace: null }),
  });
  /** @type {HTMLInputElement} */
  const textInput = el('input', {
    type: 'search',
    value: state.find,
    'aria-label': 'Filter errors by text',
    placeholder: 'Filter by text',
    oninput: () => go({ ...read(), find: textInput.value || null }, { push: false }),
  });
  /** @type {Groups | undefined} */
  let answer;

  function draw() {
    const { find = '' } = read();
    if (textInput.value !== find) textInput.value = find;
    if (!answer) return;
    const { groups, groupCount } = answer;
    table.show(answer, groups.filter((group) => hasWords(group, find)));
    replace(
      summary,
      service === undefined ? 'Each failure counts once, where it began. ' : 'Each failure counts where this service saw it first, which may be a call. ',
      groups.length < groupCount && `These are the ${groups.length} most frequent of ${counted(groupCount, 'group')}. Choose a service or a status for others.`,
    );
  }

  const content = el('div.part', summary, table.element);
  const alerts = keepLoaded(state, content, async (window) => {
    const origin = service === undefined ? undefined : 'service';
    answer = await loadGroups(window, { service, namespace, origin, status, limit: GROUPS_MAX });
    refresh(statuses, statusButtons(answer, status));
    replace(names, [...new Set(answer.groups.map((group) => group.service))].sort().map((value) => el('option', { value })));
    draw();
    return answer.lack;
  });
  context.title(service === undefined ? 'Errors' : `Errors of ${service}`);
  context.keys({ f: ['Filter by text', () => textInput.focus()] });
  replace(root, el('div.tools', el('h1', 'Errors'), serviceInput, names, textInput, statuses), alerts, content);
  return { update: draw };
}
