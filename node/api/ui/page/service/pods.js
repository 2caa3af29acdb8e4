/** The pods and releases that have served a service's requests, and the moments at which a release began to. */

/** @import { Mark } from '../components/line_chart.js' */
/** @import { Row } from '../core/counts.js' */
/** @import { Window } from '../core/url_state.js' */
import { sparkline } from '../components/line_chart.js';
import { panel } from '../components/panel.js';
import { failures, pagedTable } from '../components/tables.js';
import { endsOf, loadCounts, ratesOf, stepsIn, together } from '../core/counts.js';
import { el } from '../core/dom.js';
import { clock, count, inSeconds } from '../core/format.js';
import { maxOf } from '../core/lists.js';
import { inService, requestsOf, unhealthyFirst } from '../core/requests.js';
import { equals, escapeRegex, literal, withFilter } from '../core/traceql.js';
import { href } from '../core/url_state.js';
import { releaseOf, rollouts, sum } from './rollouts.js';

const POD = ['resource.k8s.pod.name', 'resource.host.name', 'resource.service.instance.id'];
const RELEASE = ['resource.service.version', 'resource.container.image.tag'];

/** @param {string[]} fields @param {string} value */
const anyEquals = (fields, value) => `(${fields.map((field) => equals(field, value)).join(' || ')})`;

/** The condition on the spans of a row's pod. @param {Row} row */
export const podIs = ({ pod }) => anyEquals(POD, pod);

/** The same for its release. @param {Row} row */
export function releaseIs(row) {
  if (row.release) return anyEquals(RELEASE, row.release);
  const pattern = literal(`.*-${escapeRegex(releaseOf(row))}-.*`);
  return `(${POD.map((field) => `${field} =~ ${pattern}`).join(' || ')})`;
}

/**
 * @param {import('../core/requests.js').ServiceId} id
 * @param {() => Promise<Window>} rangeOf
 * @param {(marks: Mark[]) => void} mark
 */
export function podsPanel(id, rangeOf, mark) {
  const columns = { Requests: 'number', 'Over time': 'curve', Errors: 'number', 'First seen': '', 'Last seen': '' };
  const pods = pagedTable('pods', { Pod: '', Release: '', p95: 'number', ...columns }, 8, 'Its spans name no pod, host or instance.');
  const releases = pagedTable('releases', { Release: '', Pods: 'number', ...columns }, 4, 'Its spans have no service.version.');
  return panel('', [el('h2', 'Pods'), pods.element, el('h2.later', 'Releases'), releases.element], async () => {
    const range = await rangeOf();
    const counts = await loadCounts('pod', range, { ...id, steps: stepsIn(range) });
    const { rows, start, step, lack } = counts;
    /** @param {number} at */
    const startOf = (at) => (start + at * step) * 1000;
    mark(rollouts(rows).map(({ release, at }) => ({ ms: startOf(at), text: release })));

    /** @param {(row: Row) => string} key @param {(row: Row) => string} conditionOf */
    function groups(key, conditionOf) {
      const all = Array.from(Map.groupBy(rows, key), ([name, own]) => {
        const q = withFilter(requestsOf(`{ ${inService(id)} }`, own[0]), conditionOf(own[0]));
        return { name, own, points: sum(own), q, share: together(own) };
      });
      return all.filter(({ name }) => name);
    }
    /** @param {ReturnType<typeof groups>[0]} group */
    const cells = ({ points, q, share }) => [
      count(Math.round(share.count)),
      sparkline(ratesOf(counts, points)),
      failures(share, q),
      el('time', points[0] > 0 ? 'from the start' : clock(startOf(points.findIndex(Boolean)))),
      el('time', clock(endsOf(counts, points)[points.findLastIndex(Boolean)] ?? startOf(0))),
    ];
    const byPod = groups(({ pod }) => pod, podIs);
    pods.show(
      unhealthyFirst(byPod, ({ share }) => [share.failed, share.count]).map((pod) => () => [
        el('a.cut', { href: href({ q: pod.q }), title: pod.name }, pod.name),
        [...new Set(pod.own.map(releaseOf))].join(', ') || '–',
        inSeconds(maxOf(pod.own.map(({ p95 }) => p95))),
        ...cells(pod),
      ]),
    );
    const newestFirst = groups(releaseOf, releaseIs).sort((a, b) => b.points.findIndex(Boolean) - a.points.findIndex(Boolean));
    releases.show(
      newestFirst.map((one) => () => [
        el(
          'span.links',
          el('a.cut', { href: href({ q: one.q }) }, one.name),
          newestFirst.length > 1 && el('a', { href: href({ versions: id.service, new: one.name }) }, 'Compare'),
        ),
        new Set(one.own.map(({ pod }) => pod).filter(Boolean)).size || '–',
        ...cells(one),
      ]),
    );
    return [lack];
  });
}
