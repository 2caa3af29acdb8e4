/** The spans of one trace grouped by operation, ordered by their time on the critical path. */

/** @import { View, ViewEvents } from './view_state.js' */
import { serviceLabel } from '../components/colour.js';
import { virtualList } from '../components/virtual_list.js';
import { el } from '../core/dom.js';
import { count, duration } from '../core/format.js';
import { operation } from './baseline.js';
import { SPAN } from './tree.js';

/** Times are nanoseconds. `critical` excludes children, so it adds up to the root's duration. @param {Pick<View, 'rows' | 'path'>} view */
export function byOperation({ rows, path }) {
  const spans = rows.filter(({ kind }) => kind === SPAN);
  const groups = Array.from(Map.groupBy(spans, ({ span }) => operation(span)).values(), (group) => {
    const sums = { longest: group[0], spans: group.length, errors: 0, total: 0, critical: 0 };
    for (const row of group) {
      if (row.span.duration > (sums.longest.span.duration || 0)) sums.longest = row;
      sums.errors += Number(row.span.isFailed);
      sums.total += row.span.duration || 0;
      path.own.get(row)?.forEach((edge, at) => (sums.critical += at % 2 ? edge : -edge));
    }
    return sums;
  });
  return groups.sort((a, b) => b.critical - a.critical || b.total - a.total);
}

/** Selecting a row selects the operation's longest span. @param {View} view @param {ViewEvents} on */
export function statistics(view, on) {
  const all = byOperation(view);
  const list = virtualList({
    label: 'Operations',
    kind: 'statistics-row',
    columns: { place: 'Service and operation', spans: 'Spans', errors: 'Errors', own: 'Critical path', total: 'Total', longest: 'Longest' },
    select: (index) => on.select(all[index].longest),
    open: on.enter,
    fill(index) {
      const { longest, spans, errors, total, critical } = all[index];
      return [
        {},
        serviceLabel(longest.span.service, longest.span.name),
        count(spans),
        errors > 0 ? el('span.error', `! ${count(errors)}`) : '–',
        ...[critical, total, longest.span.duration].map((ns) => (ns > 0 ? duration(ns) : '–')),
      ];
    },
  });
  list.setCount(all.length);
  return {
    element: list.element,
    draw: list.refresh,
    select: () => list.select(all.findIndex(({ longest }) => operation(longest.span) === operation(view.selected.span))),
    close: list.close,
  };
}
