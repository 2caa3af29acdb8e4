/** The archive on a trace's screen: the button that archives it, and the records of its copies with their notes. */

/** @import { ArchivedTrace } from './records.js' */
import { dialog } from '../components/dialog.js';
import { button, el, replace, set } from '../core/dom.js';
import { iso } from '../core/format.js';
import { read } from '../core/url_state.js';
import { attemptChange, changeSaved, loadSaved, otherView } from './records.js';

/** @param {number} seconds */
export const dayOf = (seconds) => iso(seconds * 1000).slice(0, 10);

/** @param {string} traceId */
export function archiveTools(traceId) {
  const records = el('div');
  const problem = el('div');
  const element = el('div.archived');
  const archive = button('Archive', () => attemptChange(problem, add).then(show), { title: 'Keep a copy of this trace beyond the retention' });
  const show = () => replace(element, [records, problem].filter((part) => part.hasChildNodes()));

  async function add() {
    await changeSaved('archiveTrace', { traceId });
    await load();
    records.querySelector('button')?.focus();
  }

  async function load() {
    const { traces, maySave } = await loadSaved({ trace: traceId });
    const lines = traces.map((trace) =>
      el(
        'p.tools',
        el('span', el('b', 'Archived'), ' by ', el('span', trace.author), otherView(trace), ` until ${dayOf(trace.expires)}`),
        el('span.remark', trace.note),
        maySave && traceActions(trace, load),
      ),
    );
    replace(records, lines);
    set(archive, { hidden: traces.some(({ isOwnView }) => isOwnView) });
    show();
  }

  // An archive belongs to one tenant. A failure leaves the button, whose click then gives the reason.
  if (read().tenant?.includes('|')) archive.hidden = true;
  else load().catch(() => {});
  return { button: archive, element };
}

/** The buttons that edit a record's note and delete its copy. @param {ArchivedTrace} trace @param {() => Promise<unknown>} reload */
export function traceActions({ id, revision, note }, reload) {
  function edit() {
    const text = el('textarea', { rows: 4, maxlength: 1000, autofocus: true }, note);
    changeDialog('Note', el('label', 'Why is this trace kept?', text), 'Save', () => changeSaved('updateNote', { id, revision, note: text.value }), reload);
  }
  function remove() {
    const warning = el('p', 'The copy and its note are deleted. If the trace is older than the retention, it is then lost.');
    changeDialog('Remove from the archive', warning, 'Remove', () => changeSaved('deleteTrace', { id, revision }), reload);
  }
  return [button(note ? 'Edit note' : 'Add a note', edit, { class: 'link' }), button('Remove', remove, { class: 'link' })];
}

/**
 * A dialog that makes one change. After a refusal it stays open with what was typed, and the screen behind it shows the current state.
 * @param {string} title
 * @param {HTMLElement} content
 * @param {string} action
 * @param {() => Promise<unknown>} change
 * @param {() => Promise<unknown>} reload
 */
export function changeDialog(title, content, action, change, reload) {
  const problem = el('div');
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    attemptChange(problem, () => change().then(() => shown.close()).finally(reload));
  };
  const shown = dialog(title, el('form.saving', { onsubmit }, content, problem, el('div.tools', el('button', action))));
}
