/**
 * The timeline: a row per span with its place in the tree, how long it took and a bar over the time axis.
 *
 * The bar, the critical path and the events of a row are one SVG path each, however many parts it
 * has, in a box of 1000 by 24.
 */

/** @import { Row } from './tree.js' */
/** @import { View, ViewEvents } from './view_state.js' */
import { tokensText, totalUsage } from '../agents/model_calls.js';
import { spanColour } from '../components/colour.js';
import { el, replace, svg } from '../core/dom.js';
import { count, duration, times } from '../core/format.js';
import { indented, virtualList } from '../components/virtual_list.js';
import { hasNeverEnded, runningText } from '../core/running.js';
import { nanosSince, subjectOf } from './spans.js';
import { ALIKE, extentOf, MISSING, openRows, parentOf, skewOf, SPAN } from './tree.js';
import { isClosed, ticks } from './view_state.js';

const TICKS = 5;
/** The part of the axis that the arrowhead of a running span takes. */
const ARROW = 0.02;
const MISSING_TEXT = 'parent not received: sampled away, late or never sent';
/** @type {Record<string, string>} */
const WORDS = { ns: 'nanoseconds', µs: 'microseconds', ms: 'milliseconds', s: 'seconds', min: 'minutes', h: 'hours', d: 'days' };

/** @param {number} ns */
const inWords = (ns) => duration(ns).replace(/[a-zµ]+/g, (unit) => WORDS[unit]);

/** The labels of a time axis. @param {Pick<View, 'from' | 'to'>} view */
export function axis(view) {
  /** @param {number} time */
  const left = (time) => ((time - view.from) / (view.to - view.from)) * 100;
  return ticks(view, TICKS).map((time) => left(time) < 95 && el('span', { style: { left: `${left(time)}%` } }, duration(time)));
}

/**
 * Boxes from, to, from, to… as a path. Boxes that begin at the same pixel are drawn once.
 * @param {Pick<View, 'from' | 'to'>} view
 * @param {number[]} edges
 * @param {number} top
 * @param {number} bottom
 */
export function boxPath(view, edges, top, bottom) {
  /** Clamped to just outside the visible range. @param {number} time */
  const x = (time) => Math.round(Math.max(-9, Math.min(1009, ((time - view.from) / (view.to - view.from)) * 1000)));
  /** @type {Map<number, number>} */
  const ends = new Map();
  for (let at = 0; at < edges.length; at += 2) ends.set(x(edges[at]), Math.max(ends.get(x(edges[at])) ?? 0, x(edges[at + 1])));
  return Array.from(ends, ([left, right]) => `M${left} ${top}H${right}V${bottom}H${left}z`).join('');
}

/** @param {View} view @param {ViewEvents} on */
export function timeline(view, on) {
  const since = nanosSince(view.trace.base);
  /** @type {Row[]} */
  let shown = [];
  const head = el('div.axis');
  const list = virtualList({
    label: 'Spans',
    role: 'treegrid',
    kind: 'span-row',
    columns: { place: 'Service and operation', took: 'Duration', times: head },
    fill: (index) => fill(shown[index]),
    select: (index) => on.select(shown[index]),
    open: on.enter,
    key: (key, index) => index >= 0 && moveByFold(key, shown[index]),
  });

  /**
   * As in any tree view, right expands a row or moves to its child, and left collapses it or moves to its parent.
   * @param {string} key
   * @param {Row} row
   */
  function moveByFold(key, row) {
    const isRight = key === 'ArrowRight';
    if (!isRight && key !== 'ArrowLeft') return false;
    const next = isRight ? row.children[0] : row.parent;
    if (row.size > 1 && isClosed(view, row) === isRight) on.fold(row);
    else if (next) on.select(next);
    return true;
  }

  /** @type {(edges: number[], top: number, bottom: number) => string} */
  const boxes = (edges, top, bottom) => boxPath(view, edges, top, bottom);

  /** @param {Row} row @returns {ReturnType<import('../components/virtual_list.js').RowsOptions['fill']>} */
  function fill(row) {
    const { kind, span, size, depth, children } = row;
    const { service, cluster } = span;
    const isMissing = kind === MISSING;
    const isGroup = kind === ALIKE;
    const { from, to, took } = extentOf(row);
    // A group is marked by its most unusual span.
    const factor = (isGroup ? children : [row]).reduce((most, each) => Math.max(most, view.unusual.get(each) ?? 0), 0);
    const skew = skewOf(row, view.trace.end);
    const isFailed = !isMissing && span.isFailed;
    const soFar = kind === SPAN ? span.soFar : undefined;
    const openEnd = soFar !== undefined && (hasNeverEnded(soFar) ? 'never ended' : 'running');
    const isMatched = view.matched.includes(row);
    const label = isMissing ? MISSING_TEXT : `${isGroup ? `${count(size - 1)} × ` : ''}${span.name || '(no name)'}`;
    const subjects = new Set((isGroup ? children : isMissing ? [] : [row]).map((each) => subjectOf(each.span)));
    const [subject = ''] = subjects.size === 1 ? subjects : [];
    const { own, whole } = view.path;
    const onPath = isGroup ? children.flatMap((child) => whole.get(child) ?? []) : (size > 1 && isClosed(view, row) ? whole : own).get(row);
    const critical = (view.showsPath && onPath) || [];
    const events = kind === SPAN ? (span.sent.events ?? []).map(({ timeUnixNano }) => since(timeUnixNano ?? '')) : [];
    // A collapsed row has the tokens of the model calls that it hides.
    const covered = view.calls.size > 0 && isClosed(view, row) ? view.rows.slice(row.at, row.at + size) : [row];
    const tokens = tokensText(totalUsage(covered.flatMap((each) => view.calls.get(each) ?? [])));
    const spoken = [
      service,
      label,
      subject,
      soFar === undefined ? inWords(took) || 'no duration' : runningText(soFar),
      isFailed && 'failed',
      tokens && `tokens ${tokens}`,
      factor && `${isGroup ? 'up to ' : ''}${Math.round(factor)} times the usual`,
      critical.length > 0 && 'critical',
      isMatched && 'matched by the search',
    ];
    return [
      {
        class: [
          isFailed && 'failed',
          openEnd && 'open-ended',
          isMissing && 'missing',
          isMatched && 'matched',
          view.found.includes(row) && 'has-text',
        ]
          .filter(Boolean)
          .join(' '),
        style: { '--service': isMissing ? 'var(--soft)' : spanColour(span) },
        'aria-level': depth + 1,
        'aria-expanded': size > 1 ? !isClosed(view, row) : null,
        'aria-label': isMissing ? MISSING_TEXT : spoken.filter(Boolean).join(', ').slice(0, 1000),
      },
      indented(
        depth,
        el('span.fold', { onclick: () => size > 1 && on.fold(row) }, size > 1 && (isClosed(view, row) ? '▸' : '▾')),
        el('span.tone'),
        !isMissing && parentOf(row)?.span.service !== service && el('span.service', service || '(no service)'),
        el('span.name', { title: `${service} ${label} ${subject}`.trim().slice(0, 2000) }, label, !!subject && el('span.soft', ` ${subject}`)),
        !isMissing && !!cluster && parentOf(row)?.span.cluster !== cluster && el('span.aside.cluster', { title: 'Cluster' }, cluster),
        !!tokens && el('span.aside.tokens', { title: 'Tokens' }, tokens),
        el('span.note', factor ? `${isGroup ? 'up to ' : ''}${times(factor)} slower` : skew > 0 && `clock −${duration(skew)}`),
        openEnd && el(`span.badge.${openEnd === 'running' ? 'running' : 'warning'}`, openEnd),
      ),
      !isMissing && (soFar === undefined ? duration(took) || '–' : `${duration(soFar)}…`),
      svg(
        'svg',
        { viewBox: '0 0 1000 24', preserveAspectRatio: 'none' },
        svg('path.ticks', {
          d: boxes(
            ticks(view, TICKS).flatMap((time) => [time, time]),
            0,
            24,
          ),
        }),
        svg('path.ran', {
          d: boxes(
            isGroup
              ? children.flatMap((child) => [child.span.start, child.span.end])
              : [from, openEnd ? Math.min(to, view.to - (view.to - view.from) * ARROW) : to],
            8,
            16,
          ),
        }),
        openEnd && svg('path.arrow', { d: 'M984 4L1000 12L984 20z' }),
        svg('path.critical', { d: boxes(critical, 20, 21) }),
        svg('path.events', {
          d: boxes(
            events.flatMap((time) => [time, time]),
            5,
            19,
          ),
        }),
      ),
    ];
  }

  /** The row itself, or the collapsed ancestor that hides it. */
  const indexOf = () => shown.findLastIndex(({ at }) => at <= view.selected.at);

  return {
    element: list.element,
    /** Redraws: folds, marks or zoom have changed. */
    draw() {
      shown = openRows(view.rows, (row) => isClosed(view, row));
      replace(head, axis(view));
      list.setCount(shown.length);
      list.select(indexOf(), { scroll: false });
    },
    select: () => list.select(indexOf()),
    close: list.close,
  };
}
