/** The error groups of a window. The node filters them by service, status and text. */

/** @import { Groups, Status } from '../core/errors.js' */
import { nearest } from '../components/empty_state.js';
import { attempt, partialNotice } from '../components/error_view.js';
import { keepLoaded } from '../components/refresh.js';
import { pause } from '../core/api_client.js';
import { loadCounts } from '../core/counts.js';
import { button, el, replace, set } from '../core/dom.js';
import { loadGroups } from '../core/errors.js';
import { count, counted } from '../core/format.js';
import { Scope } from '../core/scope.js';
import { go, href, read } from '../core/url_state.js';
import { errorsTable, listedErrors, STATUSES } from '../overview/error_groups.js';

const ROWS = 50;
const GROUPS_MAX = 500;
/** The pause in typing after which the node is asked. */
const TYPING_MS = 200;
/** A pasted stack trace is cut, because the node takes 4,096 bytes. */
const TEXT_CHARS_MAX = 1000;

const chosenStatus = () => /** @type {Status | undefined} */ (Object.hasOwn(STATUSES, read().only ?? '') ? read().only : undefined);

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const table = errorsTable(ROWS, '', { hasRelease: true });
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
  /** Says why no group is listed. */
  const absence = el('p.absent', { hidden: true });

  /** Lists the names of all services. */
  async function services() {
    const all = [...new Set((await loadCounts('service', new Scope(state))).rows.map(({ service }) => service))].sort();
    replace(names, all.map((value) => el('option', { value })));
    return all;
  }

  /** @param {Groups} groups */
  function draw(groups) {
    const { groupCount, statusCounts, scope } = groups;
    /** @param {Status} [only] */
    const countOf = (only) => (only ? statusCounts[only] : Object.values(statusCounts).reduce((sum, one) => sum + one));
    choices.forEach(({ only, label }, at) => {
      const isChosen = only === chosenStatus();
      buttons[at].textContent = `${label} ${count(countOf(only))}`;
      set(buttons[at], { 'aria-pressed': isChosen, hidden: only === 'unknown' && countOf(only) === 0 && !isChosen });
    });
    table.show(groups);
    replace(
      summary,
      scope.note,
      scope.only.service === undefined ? 'Each failure counts once, where it began. ' : 'Each failure counts where this service saw it first, which may be a call. ',
      'Failed requests come before handled failures. ',
      groups.groups.length < groupCount && `These are the first ${groups.groups.length} of ${counted(groupCount, 'group')}. Choose a service, a status or a text for others.`,
    );
  }

  /** @returns {Promise<import('../core/dom.js').Child>} */
  async function whyEmpty() {
    const { service, find } = read();
    const names = await services();
    if (service !== undefined && !names.includes(service)) return `No service named “${service}” has requests in this window.`;
    const newest = names.length === 0 && (await nearest('{ }'));
    if (names.length > 0) return find || chosenStatus() ? 'No error group matches in this window.' : 'No span has failed in this window.';
    return newest ? ['No requests have arrived in this window. The newest span is from ', newest] : ['No spans have arrived yet. ', el('a', { href: href({}) }, 'Send some')];
  }

  const subject = () => JSON.stringify([read().service, read().namespace, chosenStatus(), read().find]);

  async function load() {
    const asked = subject();
    const text = read().find?.trim().slice(0, TEXT_CHARS_MAX).toWellFormed() || undefined;
    const loaded = await loadGroups(listedErrors(Scope.ofService(read())), { status: chosenStatus(), text, limit: GROUPS_MAX });
    const why = loaded.groupCount === 0 && (await whyEmpty());
    if (asked !== subject()) return [];
    draw(loaded);
    replace(set(absence, { hidden: !why }), why);
    return [loaded.lack];
  }

  const content = el('div.part', summary, table.element, absence);
  const [problems, notices] = keepLoaded(new Scope(state), content, load);
  let shown = subject();

  /** The controls stay while their choices change, so that no click and no focus is lost. */
  function update() {
    const { service, find = '' } = read();
    context.title(service === undefined ? 'Errors' : `Errors of ${service}`);
    if (textInput.value !== find) textInput.value = find;
    if (document.activeElement !== serviceInput || shown !== subject()) serviceInput.value = service ?? '';
    if (shown === subject()) return;
    const mine = (shown = subject());
    attempt(problems, async () => {
      if (document.activeElement === textInput) await pause(TYPING_MS);
      if (mine === shown) replace(notices, partialNotice(...(await load())));
    });
  }
  update();
  context.keys({ f: ['Filter by text', () => textInput.focus()] });
  replace(root, el('div.tools', el('h1', 'Errors'), serviceInput, names, textInput, el('span.choice', buttons)), problems, notices, content);
  return { update };
}
