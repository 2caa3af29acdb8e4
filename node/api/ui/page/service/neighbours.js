/** The callers of a service, and its dependencies. */

/** @import { Counts } from '../core/counts.js' */
import { namespaceName } from '../components/colour.js';
import { panel } from '../components/panel.js';
import { pagedTable } from '../components/tables.js';
import { loadCounts } from '../core/counts.js';
import { el } from '../core/dom.js';
import { byHealth, callCells, callColumns, callsIn, endLabel } from '../map/calls.js';
import { isAt, serviceAt } from '../map/vertex.js';
import { WaitScanner, withWaits } from '../map/waits.js';

const ROWS = 8;
const SIDES = /** @type {const} */ ([
  { title: 'Called by', own: 'to', other: 'from' },
  { title: 'Calls', own: 'from', other: 'to' },
]);

/**
 * @param {import('../core/requests.js').ServiceId} id
 * @param {() => Promise<import('../core/scope.js').Scope>} scopeOf
 * @param {(counts: Counts) => void} onCalls
 */
export function neighboursPanel(id, scopeOf, onCalls) {
  const sides = SIDES.map((side) => ({ ...side, ...pagedTable('calls', {}, ROWS, 'None in this window.') }));
  const tables = el('div.two.neighbours', ...sides.map(({ title, element }) => el('section', el('h2', title), element)));
  const scanner = new WaitScanner(id, draw);
  /** @type {Counts | undefined} */
  let counts;

  function draw() {
    if (!counts) return;
    const { scope } = counts;
    const calls = withWaits(callsIn(counts, '{ }'), scanner.waits);
    for (const { own, other, show } of sides) {
      const near = byHealth(calls.filter((call) => isAt(call[own], id)));
      // The page of a name covers all its namespaces.
      const hasTwins = new Set(near.map((call) => call[own])).size > 1;
      const rows = near.map((call) => () => [
        [endLabel(scope, call, other), hasTwins && el('span.soft', ` ${own} ${namespaceName(serviceAt(call[own]).namespace ?? '')}`)],
        ...callCells(call),
      ]);
      show(rows, { Name: '', ...callColumns(near) });
    }
  }

  return panel('', [tables, scanner.element], async () => {
    counts = await loadCounts('call', await scopeOf());
    onCalls(counts);
    draw();
    await scanner.update(counts);
    return [counts.lack];
  });
}
