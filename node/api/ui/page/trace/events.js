/**
 * The events of all spans of a trace in the order in which they happened.
 */

/** @import { View, ViewEvents } from './view_state.js' */
import { serviceLabel } from '../components/colour.js';
import { el } from '../core/dom.js';
import { duration } from '../core/format.js';
import { virtualList } from '../components/virtual_list.js';
import { isException, nanosSince } from './spans.js';
import { SPAN } from './tree.js';
import { plainText } from './attribute_value.js';

const PREVIEW_CHARS_MAX = 300;

/** @param {View} view @param {ViewEvents} on */
export function events(view, on) {
  const since = nanosSince(view.trace.base);
  const all = view.rows
    .flatMap((row) =>
      row.kind === SPAN ? (row.span.sent.events ?? []).map((event) => ({ row, event, time: since(event.timeUnixNano ?? '') })) : [],
    )
    .sort((a, b) => a.time - b.time);
  const list = virtualList({
    label: 'Events',
    kind: 'event-row',
    columns: { time: 'Time', place: 'Service and operation', name: 'Event', text: 'Attributes' },
    select: (index) => on.select(all[index].row),
    open: on.enter,
    fill(index) {
      const { row, event, time } = all[index];
      const attributes = (event.attributes ?? []).map(({ key = '', value }) => `${key}=${plainText(value).slice(0, 200)}`);
      return [
        { class: isException(event) ? 'failed' : '' },
        `+${duration(time)}`,
        serviceLabel(row.span.service, row.span.name),
        event.name,
        attributes.join('  ').slice(0, PREVIEW_CHARS_MAX),
      ];
    },
  });
  list.setCount(all.length);
  return {
    element: all.length > 0 ? list.element : el('p.absent', 'No span of this trace has events.'),
    draw: list.refresh,
    /** The first event of the selected span, unless another one of it is selected. */
    select() {
      if (all[list.selected]?.row !== view.selected) list.select(all.findIndex(({ row }) => row === view.selected));
    },
    close: list.close,
  };
}
