/** The pods and releases that have served a service's requests, and the moments at which a release began to. */

/** @import { Mark } from '../components/line_chart.js' */
/** @import { Row } from '../core/counts.js' */
import { namespaceName } from '../components/colour.js';
import { sparkline } from '../components/line_chart.js';
import { panel } from '../components/panel.js';
import { countCell, failures, pagedTable } from '../components/tables.js';
import { endsOf, loadCounts, ratesOf, stepsIn, together } from '../core/counts.js';
import { el } from '../core/dom.js';
import { clock, inSeconds } from '../core/format.js';
import { maxOf } from '../core/lists.js';
import { shortIds, unhealthyFirst } from '../core/requests.js';
import { rollouts, sum } from './rollouts.js';

/**
 * @param {() => Promise<import('../core/scope.js').Scope>} scopeOf
 * @param {(marks: Mark[]) => void} mark
 */
export function podsPanel(scopeOf, mark) {
  const columns = { Requests: 'number', 'Over time': 'curve', Errors: 'number', 'First seen': '', 'Last seen': '' };
  const pods = pagedTable('pods', { Pod: '', Release: '', p95: 'number', ...columns }, 8, 'Its spans name no pod, host or instance.');
  const releases = pagedTable('releases', { Release: '', Pods: 'number', ...columns }, 4, 'Its spans have no service.version.');
  return panel('', [el('h2', 'Pods'), pods.element, el('h2.later', 'Releases'), releases.element], async () => {
    const asked = await scopeOf();
    const counts = await loadCounts('pod', asked, { steps: stepsIn(asked.window) });
    const { rows, start, step, lack, scope } = counts;
    const idOf = shortIds(rows);
    /** @param {number} at */
    const startOf = (at) => (start + at * step) * 1000;
    mark(rollouts(rows).map(({ release, at }) => ({ ms: startOf(at), text: release })));

    /** @param {(row: Row) => string} key @param {(row: Row) => string | undefined} filterOf */
    function groups(key, filterOf) {
      const all = Array.from(Map.groupBy(rows, (row) => JSON.stringify([key(row), row.namespace])).values(), (own) => {
        const id = idOf(own[0]);
        const narrowed = scope.narrowed(id);
        const q = `{ ${filterOf(own[0])} }`;
        const label = [key(own[0]), id.namespace !== undefined && el('span.soft', ` ${namespaceName(id.namespace)}`)];
        return { name: key(own[0]), label, id: narrowed.id, own, points: sum(own), q, share: together(own) };
      });
      return all.filter(({ name }) => name);
    }
    /** @param {ReturnType<typeof groups>[0]} group */
    const cells = ({ points, q, share }) => [
      countCell(scope, q, share.count),
      sparkline(ratesOf(counts, points)),
      failures(scope, q, share),
      el('time', points[0] > 0 ? 'from the start' : clock(startOf(points.findIndex(Boolean)))),
      el('time', clock(endsOf(counts, points)[points.findLastIndex(Boolean)] ?? startOf(0))),
    ];
    const byPod = groups(({ pod }) => pod, ({ podFilter }) => podFilter);
    pods.show(
      unhealthyFirst(byPod, ({ share }) => [share.failed, share.count]).map((pod) => () => [
        el('a.cut', { href: scope.searchLink(pod.q), title: pod.name }, pod.label),
        [...new Set(pod.own.map(({ release }) => release))].join(', ') || '–',
        inSeconds(maxOf(pod.own.map(({ p95 }) => p95))),
        ...cells(pod),
      ]),
    );
    const newestFirst = groups(({ release }) => release, ({ releaseFilter }) => releaseFilter).sort((a, b) => b.points.findIndex(Boolean) - a.points.findIndex(Boolean));
    releases.show(
      newestFirst.map((one) => () => [
        el(
          'span.links',
          el('a.cut', { href: scope.searchLink(one.q) }, one.label),
          newestFirst.length > 1 && el('a', { href: scope.link({ versions: one.id.service, namespace: one.id.namespace, new: one.name }) }, 'Compare'),
        ),
        new Set(one.own.map(({ pod }) => pod).filter(Boolean)).size || '–',
        ...cells(one),
      ]),
    );
    return [lack];
  });
}
