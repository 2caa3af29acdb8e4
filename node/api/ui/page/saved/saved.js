/** The screen *Saved*, with all saved queries and archived traces. With an id in its address, it opens that query instead. */

/** @import { ArchivedTrace, SavedQuery } from './records.js' */
import { copyButton } from '../components/clipboard.js';
import { serviceLabel } from '../components/colour.js';
import { attempt } from '../components/error_view.js';
import { button, el, replace } from '../core/dom.js';
import { counted } from '../core/format.js';
import { go, href } from '../core/url_state.js';
import { changeDialog, dayOf, traceActions } from './archive.js';
import { addressOf, changeSaved, loadSaved, otherView, searchOf } from './records.js';

/** @type {import('../start.js').Module['open']} */
export function open(root, { saved: name }, { title }) {
  title('Saved');
  if (name) {
    attempt(root, async () => go(searchOf((await loadSaved({ name })).queries[0]), { push: false }));
    return;
  }

  async function load() {
    const [{ queries, maySave, mayArchive }, { traces }] = await Promise.all([loadSaved({}), loadSaved({ kind: 'traces' })]);
    /** @param {HTMLElement[]} items @param {string} empty */
    const list = (items, empty) => (items.length > 0 ? el('ul.records', items) : el('p.soft', empty));
    const howToArchive = mayArchive ? 'Click “Archive” on a trace to keep it beyond the retention.' : 'An administrator has to allow archiving first.';
    replace(
      root,
      el('h1', 'Saved queries'),
      list(queries.map((query) => queryItem(query, maySave, load)), 'There are none yet. Click “Save query” in Search.'),
      el('h1', 'Archived traces'),
      list(traces.map((trace) => traceItem(trace, maySave, load)), `There are none yet. ${howToArchive}`),
    );
  }
  attempt(root, load);
}

/** @param {SavedQuery} saved @param {boolean} maySave @param {() => Promise<unknown>} reload */
function queryItem(saved, maySave, reload) {
  const { id, revision, name, query, since, author, isDeclared } = saved;
  const address = href(addressOf(id));
  const remove = () => changeDialog('Delete this query', el('p', name), 'Delete', () => changeSaved('deleteQuery', { id, revision }), reload);
  const copies = copyButton(new URL(address, location.href).href, 'Copy link');
  copies.className = 'link';
  return el(
    'li',
    el(
      'p.tools',
      el('a', { href: address }, name),
      el('span.soft', `last ${since}, `, isDeclared ? 'read-only: declared in the settings' : ['saved by ', el('span', author)], otherView(saved)),
      copies,
      maySave && !isDeclared && button('Delete', remove, { class: 'link' }),
    ),
    el('code', query),
  );
}

/** @param {ArchivedTrace} trace @param {boolean} maySave @param {() => Promise<unknown>} reload */
function traceItem(trace, maySave, reload) {
  const { traceId, service, name, spans, author, editor, created, expires, note } = trace;
  return el(
    'li',
    el(
      'p.tools',
      el('a', { href: href({ trace: traceId }) }, name ? serviceLabel(service, name) : traceId),
      el('span.soft', `${counted(spans, 'span')}, archived by `, el('span', author), otherView(trace), ` on ${dayOf(created)}, until ${dayOf(expires)}`),
      maySave && traceActions(trace, reload),
    ),
    note && el('p.remark', note, editor && editor !== author && el('span.soft', ` (note by ${editor})`)),
  );
}
