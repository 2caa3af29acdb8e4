/** The pods and releases that have served a service's requests, and the moments at which a release began to. */

/** @import { Mark } from '../components/line_chart.js' */
/** @import { Series } from '../core/metrics.js' */
/** @import { Window } from '../core/url_state.js' */
import { sparkline } from '../components/line_chart.js';
import { panel } from '../components/panel.js';
import { pagedTable, shareLink } from '../components/tables.js';
import { el } from '../core/dom.js';
import { clock, count, inSeconds } from '../core/format.js';
import { firstLabel, sum, totalOf } from '../core/metrics.js';
import { FAILURE, loadPods, POD, RELEASE, unhealthyFirst } from '../core/requests.js';
import { equals, withFilter } from '../core/traceql.js';
import { edges, href } from '../core/url_state.js';

/** A release is new, or back, if at its later share it would have served this many requests while it served none. */
const [NEW_MIN, BACK_MIN] = [5, 20];

/** The version, else the hash of the pod's template. @param {Pick<Series, 'labels'>} series */
export const releaseOf = ({ labels }) => firstLabel(labels, RELEASE)[1] || (/-([a-z\d]{8,10})-[a-z\d]{5}$/.exec(labels[POD[0]])?.[1] ?? '');

/** @param {Series} series */
const podOf = ({ labels }) => firstLabel(labels, POD)[1];

/**
 * The steps in which a release took over requests from another: rollouts and rollbacks. Pure.
 * @param {Series[]} series Counts of requests
 * @param {number} length
 */
export function rollouts(series, length) {
  const all = sum(series, length);
  /** @param {number[]} points @param {number} from @param {number} to */
  const between = (points, from, to) => totalOf({ points: points.slice(from, to) });
  return Array.from(Map.groupBy(series, releaseOf)).flatMap(([release, own]) => {
    const points = sum(own, length);
    const end = points.findLastIndex(Boolean) + 1;
    const active = points.flatMap((point, at) => (point > 0 ? at : []));
    return active.flatMap((at, index) => {
      const expected = (between(all, (active[index - 1] ?? -1) + 1, at) * between(points, at, end)) / between(all, at, end);
      return release && expected >= (index === 0 ? NEW_MIN : BACK_MIN) ? { release, at } : [];
    });
  });
}

/**
 * @param {string} service
 * @param {string[]} filters The requests are the spans of the first that has any
 * @param {() => Promise<Window>} rangeOf
 * @param {(marks: Mark[]) => void} mark
 */
export function podsPanel(service, filters, rangeOf, mark) {
  const columns = { Requests: 'number', 'Over time': 'curve', Errors: 'number', 'First seen': '', 'Last seen': '' };
  const pods = pagedTable('pods', { Pod: '', Release: '', p95: 'number', ...columns }, 8, 'Its spans name no pod, host or instance.');
  const releases = pagedTable('releases', { Release: '', Pods: 'number', ...columns }, 4, 'Its spans have no service.version.');
  return panel('', [el('h2', 'Pods'), pods.element, el('h2.later', 'Releases'), releases.element], async () => {
    const range = await rangeOf();
    const { filter, series, ends, step, failed, slow, lacks } = await loadPods(filters, range);
    mark(rollouts(series, ends.length).map(({ release, at }) => ({ ms: ends[at] - step * 1000, text: release })));

    /** @param {(series: Series) => string} key @param {string[]} fields */
    function groups(key, fields) {
      const failures = Map.groupBy(failed, key);
      const all = Array.from(Map.groupBy(series, key), ([name, own]) => {
        const [points, [field]] = [sum(own, ends.length), firstLabel(own[0].labels, fields)];
        const q = withFilter(filter, field ? equals(field, name) : `${POD[0]} =~ ".*-${name}-.*"`);
        return {
          name,
          own,
          points,
          q,
          requests: totalOf({ points }),
          errors: totalOf({ points: (failures.get(name) ?? []).map(totalOf) }),
        };
      });
      return all.filter(({ name, requests }) => name && requests > 0);
    }
    /** @param {ReturnType<typeof groups>[0]} group */
    function cells({ points, q, requests, errors }) {
      const [from, to] = edges(range);
      const first = ends[points.findIndex(Boolean)] - step * 1000;
      return [
        count(requests),
        sparkline(points),
        shareLink(errors / requests, withFilter(q, FAILURE)),
        el('time', first <= from ? 'from the start' : clock(first)),
        el('time', clock(Math.min(to, ends[points.findLastIndex(Boolean)]))),
      ];
    }
    const p95 = Map.groupBy(slow, podOf);
    await pods.show(
      unhealthyFirst(groups(podOf, POD), ({ errors, requests }) => [errors, requests]).map((pod) => () => [
        el('a.cut', { href: href({ q: pod.q }), title: pod.name }, pod.name),
        [...new Set(pod.own.map(releaseOf))].join(', ') || '–',
        inSeconds(Math.max(...(p95.get(pod.name) ?? []).map(({ value = 0 }) => value))),
        ...cells(pod),
      ]),
    );
    const newestFirst = groups(releaseOf, RELEASE).sort((a, b) => b.points.findIndex(Boolean) - a.points.findIndex(Boolean));
    await releases.show(
      newestFirst.map((one) => () => [
        el(
          'span.links',
          el('a.cut', { href: href({ q: one.q }) }, one.name),
          newestFirst.length > 1 && el('a', { href: href({ versions: service, new: one.name }) }, 'Compare'),
        ),
        new Set(one.own.map(podOf).filter(Boolean)).size || '–',
        ...cells(one),
      ]),
    );
    return lacks;
  });
}
