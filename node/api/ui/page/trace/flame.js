/**
 * The flame view: time from left to right, call depth from top to bottom. The canvas draws only the visible part.
 */

/** @import { Row } from './tree.js' */
/** @import { View, ViewEvents } from './view_state.js' */
import { canvasFor } from '../components/canvas.js';
import { spanColour } from '../components/colour.js';
import { el, hasModifier, replace } from '../core/dom.js';
import { duration } from '../core/format.js';
import { runningText } from '../core/running.js';
import { axis } from './timeline.js';
import { SPAN, topOf, toRows } from './tree.js';

/** Height of a lane and of the axis. */
const LANE = 20;
const AXIS = 24;
/** Narrower boxes have no text. */
const TEXT_MIN = 24;
/** Where more spans than this run side by side below one parent, the rest is drawn over each other. */
const RUNNING_MAX = 250;
/** Narrower boxes are drawn opaque. */
const NARROW = 4;

/**
 * Gives each span a lane: below its parent, and below those of its siblings that run at the same time. Each subtree stays
 * together, so the boxes under a box are its descendants.
 * @param {Row[]} rows Plain rows, without groups or missing parents.
 * @returns {{ lane: number[], count: number }} The lane of each row, from the top, and how many there are.
 */
export function toLanes(rows) {
  // Height in lanes and end time of each subtree.
  const height = rows.map(() => 1);
  const end = rows.map(({ span }) => span.end);
  // Lanes are first relative to the parent, and made absolute at the end.
  const lane = rows.map(() => 0);

  /** Gives siblings their lanes, in the order of their starts. Returns how many lanes they take. @param {Row[]} siblings */
  function place(siblings) {
    /** The subtrees that have not ended, from the top. @type {number[]} */
    let running = [];
    let count = 0;
    for (const { at, span } of siblings) {
      running = running.filter((other) => end[other] > span.start);
      let above = 0;
      for (const other of running) {
        const fitsAbove = lane[at] + height[at] <= lane[other];
        if (fitsAbove) break;
        lane[at] = lane[other] + height[other];
        above += 1;
      }
      if (running.length < RUNNING_MAX) running.splice(above, 0, at);
      count = Math.max(count, lane[at] + height[at]);
    }
    return count;
  }

  for (const { at, children, parent } of rows.toReversed()) {
    height[at] += place(children);
    if (parent) end[parent.at] = Math.max(end[parent.at], end[at]);
  }
  const count = place(topOf(rows));
  for (const { at, parent } of rows) if (parent) lane[at] += lane[parent.at] + 1;
  return { lane, count };
}

/** @param {View} view @param {ViewEvents} on */
export function flame(view, on) {
  // Similar spans are not grouped here, because each span is drawn at its own time.
  const rows = toRows(view.trace.spans, { isPlain: true });
  const { lane, count } = toLanes(rows);
  const [own, shown] = [rows, view.rows.filter(({ kind }) => kind === SPAN)].map((all) => new Map(all.map((row) => [row.span, row])));
  /** @param {Map<import('./spans.js').Span, Row>} all @param {Row} one */
  const rowOf = (all, { span }) => /** @type {Row} */ (all.get(span));
  const { canvas, soon, close } = canvasFor(draw);
  const head = el('div.axis');
  const element = el(
    'div.flame',
    {
      tabindex: 0,
      role: 'application',
      'aria-label': 'Flame view. Up and down go to the parent and the first child, left and right to the siblings.',
      onscroll: soon,
      onkeydown: pressed,
      onclick: (event) => choose(rowAt(event)),
      onpointermove(event) {
        const row = rowAt(event);
        canvas.title = row
          ? `${textOf(row)} · ${row.span.soFar === undefined ? duration(row.span.duration) : runningText(row.span.soFar)}`
          : '';
      },
    },
    head,
    canvas,
    el('div.space', { style: { height: `${AXIS + (count + 1) * LANE}px` } }),
  );

  /** @param {Row} [row] */
  const choose = (row) => row && on.select(rowOf(shown, row));
  /** @param {Row} row */
  const textOf = ({ span }) => `${span.isFailed ? '! ' : ''}${span.service} ${span.name}`.slice(0, 300);

  /** @param {MouseEvent} event */
  function rowAt({ clientX, clientY }) {
    const { left, top, width } = canvas.getBoundingClientRect();
    const wanted = Math.floor((clientY - top + element.scrollTop) / LANE);
    const pixel = (view.to - view.from) / width;
    const time = view.from + (clientX - left) * pixel;
    return rows.find(({ at, span }) => lane[at] === wanted && time >= span.start && time <= Math.max(span.end, span.start + 2 * pixel));
  }

  /** @param {KeyboardEvent} event */
  function pressed(event) {
    const { key } = event;
    if (hasModifier(event)) return;
    const row = rowOf(own, view.selected);
    const siblings = row.parent?.children ?? [];
    const at = siblings.indexOf(row);
    /** @type {Record<string, Row | undefined>} */
    const next = { ArrowUp: row.parent, ArrowDown: row.children[0], ArrowRight: siblings[at + 1], ArrowLeft: siblings[at - 1] };
    if (key === 'Enter') on.enter();
    else if (key in next) choose(next[key]);
    else return;
    event.preventDefault();
  }

  /** @type {Parameters<typeof canvasFor>[0]} */
  function draw(context, width, height, colour) {
    const scale = width / (view.to - view.from);
    const selected = rowOf(own, view.selected);
    const found = new Set(view.found.map(({ span }) => span));
    /** Where the last box of each lane ends: thousands may share a pixel. */
    const drawnTo = new Float32Array(count);
    const { fontSize, fontFamily } = getComputedStyle(canvas);
    context.font = `${fontSize} ${fontFamily}`;
    context.textBaseline = 'middle';
    for (const row of rows) {
      const { at, span } = row;
      const top = lane[at] * LANE - element.scrollTop + 1;
      const left = Math.max(-1, (span.start - view.from) * scale);
      const right = Math.min(width + 1, Math.max(left + 1, (span.end - view.from) * scale - 1));
      const isHidden = right <= drawnTo[lane[at]] && row !== selected && !span.isFailed;
      if (top < -LANE || top > height || right < 0 || left > width || isHidden) continue;
      drawnTo[lane[at]] = Math.ceil(right);
      const box = /** @type {const} */ ([left, top, right - left, LANE - 2]);
      const isDim = found.size > 0 && !found.has(span);
      context.fillStyle = colour(span.isFailed ? 'var(--error)' : spanColour(span));
      context.globalAlpha = isDim ? 0.12 : right - left < NARROW ? 1 : 0.3;
      context.fillRect(...box);
      context.globalAlpha = isDim ? 0.5 : 1;
      if (row === selected) {
        context.strokeStyle = colour('var(--accent)');
        context.lineWidth = 2;
        context.strokeRect(...box);
      }
      if (right - left < TEXT_MIN) continue;
      context.fillStyle = colour('var(--ink)');
      const critical = (view.showsPath && view.path.own.get(rowOf(shown, row))) || [];
      for (let edge = 0; edge < critical.length; edge += 2) {
        context.fillRect((critical[edge] - view.from) * scale, top + LANE - 4, (critical[edge + 1] - critical[edge]) * scale, 2);
      }
      context.save();
      context.beginPath();
      context.rect(...box);
      context.clip();
      context.fillText(textOf(row), left + 6, top + LANE / 2 - 1);
      context.restore();
    }
  }

  return {
    element,
    draw() {
      replace(head, axis(view));
      soon();
    },
    select() {
      const top = lane[rowOf(own, view.selected).at] * LANE;
      element.scrollTop = Math.min(top, Math.max(element.scrollTop, top + 2 * LANE + AXIS - element.clientHeight));
      soon();
    },
    close,
  };
}
