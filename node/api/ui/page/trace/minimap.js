/**
 * A miniature of the whole trace, above its views. Dragging selects the time range of the views.
 */

/** @import { View } from './view_state.js' */
import { canvasFor } from '../components/canvas.js';
import { spanColour } from '../components/colour.js';
import { el, set } from '../core/dom.js';
import { trackPointer } from '../components/plot.js';
import { SPAN } from './tree.js';

/** @param {View} view @param {(from: number, to: number) => void} zoom */
export function minimap(view, zoom) {
  const length = Math.max(1, view.trace.end);
  const { canvas, close } = canvasFor((context, width, height, colour) => {
    const step = (height - 4) / view.rows.length;
    // Failed spans come last, so that none is hidden.
    for (const { at, kind, span } of [...view.rows, ...view.failed]) {
      if (kind !== SPAN) continue;
      context.fillStyle = colour(span.isFailed ? 'var(--error)' : spanColour(span));
      context.fillRect(
        (span.start / length) * width,
        2 + at * step,
        Math.max(1, ((span.end - span.start) / length) * width),
        Math.max(1, Math.min(3, step - 1)),
      );
    }
  });
  const inside = el('div.inside');
  const element = el(
    'div.minimap',
    { 'aria-hidden': true, title: 'Drag to zoom in, double-click to show all', ondblclick: () => zoom(0, length) },
    canvas,
    inside,
  );
  trackPointer(element, { drag: ([from], [to]) => zoom(from * length, to * length) });
  return {
    element,
    drawZoom: () => set(inside, { style: { left: `${(view.from / length) * 100}%`, width: `${((view.to - view.from) / length) * 100}%` } }),
    close,
  };
}
