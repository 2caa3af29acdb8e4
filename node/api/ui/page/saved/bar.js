/** The row of saved queries above home and Search, and the dialog that saves the open search. */

/** @import { SavedQuery } from './records.js' */
import { dialog } from '../components/dialog.js';
import { isAborted } from '../core/api_client.js';
import { button, el, replace } from '../core/dom.js';
import { inEnvironment } from '../core/environment.js';
import { defaultWindow } from '../core/scope.js';
import { acceptedReader } from '../core/settings.js';
import { queryOf } from '../core/traceql.js';
import { go, href, read, windowOf } from '../core/url_state.js';
import { addressOf, attemptChange, changeSaved, LAYOUT, loadSaved, searchOf, sinceOf } from './records.js';

const RANGES = ['15m', '1h', '6h', '24h', '7d', '14d', '30d'];

/** @param {HTMLElement} element */
export function savedBar(element) {
  let screen = '';
  /** @type {{ reader?: string, queries: SavedQuery[], maySave: boolean, hasFailed?: boolean }} */
  let known = { queries: [], maySave: true };
  const isOfSeveralTenants = () => !!read().tenant?.includes('|');

  /** @param {string} [name] The open screen */
  function draw(name = screen) {
    screen = name;
    const queries = known.reader === acceptedReader() ? known.queries.filter(({ isOwnView }) => isOwnView) : [];
    const { saved } = read();
    element.hidden = isOfSeveralTenants() || !(screen === 'search' || (screen === 'home' && queries.length > 0));
    const links = queries.map(({ id, name: text, query }) =>
      el('a.cut', { href: href(addressOf(id)), title: query, 'aria-current': id === saved ? 'true' : null }, text),
    );
    const save = () => saveDialog(known.queries.find(({ id, isDeclared }) => id === saved && !isDeclared), load);
    const title = known.maySave ? null : 'Your grant lacks the role “save”';
    const empty = known.hasFailed ? 'The saved queries did not load.' : 'No saved queries yet.';
    replace(
      element,
      links.length > 0 && el('span.soft', 'Saved:'),
      el('div', links.length > 0 ? links : el('span.soft', empty)),
      screen === 'search' && button('Save query', save, { disabled: !known.maySave, title }),
    );
  }

  /** The screen's own requests ask for a missing token, so this one waits until the node accepts the reader. */
  async function load() {
    const reader = acceptedReader();
    if (!['home', 'search'].includes(screen) || reader === undefined || isOfSeveralTenants()) return;
    try {
      known = { ...(await loadSaved({})), reader };
    } catch (error) {
      if (isAborted(error)) return;
      known = { ...known, hasFailed: true };
    }
    draw();
  }
  return { draw, load };
}

/** @param {SavedQuery | undefined} opened The saved query from which the search comes @param {() => unknown} onSaved */
function saveDialog(opened, onSaved) {
  const state = read();
  const query = inEnvironment(queryOf(state.q ?? ''), state.env);
  const current = sinceOf(windowOf(state, defaultWindow(state)).seconds);
  const name = el('input', { required: true, maxlength: 200, autofocus: true, value: opened?.name ?? '' });
  const since = el('select', [...new Set([...RANGES, current])].map((value) => el('option', { value, selected: value === current }, `Last ${value}`)));
  const problem = el('div');
  const layout = Object.fromEntries(LAYOUT.map((field) => [field, state[field]]));

  /** @param {SavedQuery} [replaced] */
  const save = (replaced) =>
    name.reportValidity() &&
    attemptChange(problem, async () => {
      const draft = JSON.parse(JSON.stringify({ name: name.value, query, since: since.value, clusters: state.clusters, layout }));
      // The address has the revision that this search began with. The list may have a later one, which the reader has not seen.
      const seen = replaced && { id: replaced.id, revision: Number(state.revision ?? 0) };
      const changed = await changeSaved(seen ? 'updateQuery' : 'createQuery', { ...draft, ...seen });
      shown.close();
      go(searchOf({ ...draft, ...changed }), { push: false });
      onSaved();
    });
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    save(opened);
  };
  const actions = opened ? [el('button', 'Save changes'), button('Save as new', () => save())] : el('button', 'Save');
  const form = el('form.saving', { onsubmit }, el('code', query), el('label', 'Name', name), el('label', 'Time range', since), problem, el('div.tools', actions));
  const shown = dialog('Save this query', form);
}
