/** The error groups of a window. The node filters them by service, and the page by status and text. */

/** @import { Groups, Status } from '../core/errors.js' */
import { attempt, partialNotice } from '../components/error_view.js';
import { keepLoaded } from '../components/refresh.js';
import { loadCounts } from '../core/counts.js';
import { button, el, replace, set } from '../core/dom.js';
import { hasWords, loadGroups } from '../core/errors.js';
import { count, counted } from '../core/format.js';
import { Scope } from '../core/scope.js';
import { go, read } from '../core/url_state.js';
import { errorsTable, listedErrors, STATUSES } from '../overview/error_groups.js';

const ROWS = 50;
const GROUPS_MAX = 500;

const chosenStatus = () => /** @type {Status | undefined} */ (Object.hasOwn(STATUSES, read().only ?? '') ? read().only : undefined);

/** The first groups, and also those of a status that these lack. @param {Scope} scope @param {Status} [status] */
async function loadListed(scope, status) {
  const all = await loadGroups(scope, { limit: GROUPS_MAX });
  if (!status || all.groups.length === all.groupCount) return all;
  const { groups } = await loadGroups(scope, { status, limit: GROUPS_MAX });
  return { ...all, groups: [...all.groups.filter((group) => group.status !== status), ...groups] };
}

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const table = errorsTable(ROWS, 'No error group matches in this window.', { hasRelease: true });
  const choices = [{ only: undefined, label: 'All' }, ...Object.entries(STATUSES).map(([only, { label }]) => ({ only: /** @type {Status} */ (only), label }))];
  const buttons = choices.map(({ only, label }) => button(label, () => go({ ...read(), only }), { hidden: only === 'unknown' }));
  const summary = el('p.soft');
  const names = el('datalist', { id: 'services' });
  /** @type {HTMLInputElement} */
  const serviceInput = el('input', {
    list: 'services',
    'aria-label': 'Service',
    placeholder: 'All services',
    onfocus: () => attempt(names, services),
    onchange: () => go({ ...read(), service: serviceInput.value.trim() || null, namespace: null }),
  });
  /** @type {HTMLInputElement} */
  const textInput = el('input', {
    type: 'search',
    'aria-label': 'Filter errors by text',
    placeholder: 'Filter by text',
    oninput: () => go({ ...read(), find: textInput.value || null }, { push: false }),
  });
  /** @type {Groups | undefined} */
  let answer;
  /** Why a service has no groups, if its name is at fault. */
  let misnamed = '';

  /** Lists the names of all services. */
  async function services() {
    const all = [...new Set((await loadCounts('service', new Scope(state))).rows.map(({ service }) => service))].sort();
    replace(names, all.map((value) => el('option', { value })));
    return all;
  }

  function draw() {
    if (!answer) return;
    const { groups, groupCount, statusCounts, scope } = answer;
    const { find = '' } = read();
    const found = groups.filter((group) => hasWords(group, find));
    /** @param {Status} [only] */
    const ofStatus = (only) => found.filter(({ status }) => status === (only ?? status));
    /** @param {Status} [only] */
    const countOf = (only) => (find ? ofStatus(only).length : only ? statusCounts[only] : groupCount);
    choices.forEach(({ only, label }, at) => {
      const isChosen = only === chosenStatus();
      buttons[at].textContent = `${label} ${count(countOf(only))}`;
      set(buttons[at], { 'aria-pressed': isChosen, hidden: only === 'unknown' && countOf(only) === 0 && !isChosen });
    });
    table.show(answer, ofStatus(chosenStatus()));
    replace(
      summary,
      misnamed && el('span.warning', misnamed),
      scope.note,
      scope.only.service === undefined ? 'Each failure counts once, where it began. ' : 'Each failure counts where this service saw it first, which may be a call. ',
      'Failed requests come before handled failures. ',
      groups.length < groupCount && `This list and its text filter cover the first ${groups.length} of ${counted(groupCount, 'group')}. Choose a service or a status for others.`,
    );
  }

  const subject = () => JSON.stringify([read().service, read().namespace, chosenStatus()]);

  async function load() {
    const [asked, { service }] = [subject(), read()];
    const loaded = await loadListed(listedErrors(Scope.ofService(read())), chosenStatus());
    const isUnknown = service !== undefined && loaded.groupCount === 0 && !(await services()).includes(service);
    if (asked !== subject()) return [];
    [answer, misnamed] = [loaded, isUnknown ? `No service named “${service}” has requests in this window. ` : ''];
    draw();
    return [loaded.lack];
  }

  const content = el('div.part', summary, table.element);
  const [problems, notices] = keepLoaded(new Scope(state), content, load);
  let shown = subject();

  /** The controls stay while their choices change, so that no click and no focus is lost. */
  function update() {
    const { service, find = '' } = read();
    context.title(service === undefined ? 'Errors' : `Errors of ${service}`);
    if (textInput.value !== find) textInput.value = find;
    if (!answer || shown !== subject()) serviceInput.value = service ?? '';
    if (shown === subject()) return draw();
    shown = subject();
    return void attempt(problems, async () => replace(notices, partialNotice(...(await load()))));
  }
  update();
  context.keys({ f: ['Filter by text', () => textInput.focus()] });
  replace(root, el('div.tools', el('h1', 'Errors'), serviceInput, names, textInput, el('span.choice', buttons)), problems, notices, content);
  return { update };
}
