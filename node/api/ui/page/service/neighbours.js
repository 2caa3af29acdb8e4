/** The callers of a service, and its dependencies. */

/** @import { Counts } from '../core/counts.js' */
import { panel } from '../components/panel.js';
import { pagedTable } from '../components/tables.js';
import { loadCounts } from '../core/counts.js';
import { el } from '../core/dom.js';
import { byHealth, callCells, callColumns, callsIn, vertexLabel } from '../map/calls.js';
import { isAt } from '../map/vertex.js';
import { WaitScanner, withWaits } from '../map/waits.js';

const ROWS = 8;
const SIDES = /** @type {const} */ ([
  { title: 'Called by', own: 'to', other: 'from' },
  { title: 'Calls', own: 'from', other: 'to' },
]);

/**
 * @param {import('../core/requests.js').ServiceId} id
 * @param {() => Promise<import('../core/url_state.js').Window>} rangeOf
 * @param {(callers: Counts['callers']) => void} onCalls
 */
export function neighboursPanel(id, rangeOf, onCalls) {
  const sides = SIDES.map((side) => ({ ...side, ...pagedTable('calls', {}, ROWS, 'None in this window.') }));
  const tables = el('div.two.neighbours', ...sides.map(({ title, element }) => el('section', el('h2', title), element)));
  const scanner = new WaitScanner(id, draw);
  /** @type {import('../map/layout.js').Call[]} */
  let counted = [];

  function draw() {
    const calls = withWaits(counted, scanner.waits);
    for (const { own, other, show } of sides) {
      const near = byHealth(calls.filter((call) => isAt(call[own], id)));
      const rows = near.map((call) => () => [vertexLabel(call[other]), ...callCells(call)]);
      show(rows, { Name: '', ...callColumns(near) });
    }
  }

  return panel('', [tables, scanner.element], async () => {
    const range = await rangeOf();
    const counts = await loadCounts('call', range, id);
    counted = callsIn(counts.rows, '{ }');
    onCalls(counts.callers);
    draw();
    await scanner.update(range, counts);
    return [counts.lack];
  });
}
