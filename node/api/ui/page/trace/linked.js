/** The view "Linked": a row for this trace and for each of its causes and effects, on one time axis, with the waits between them. */

/** @import { Hop, LinkedRow, Store } from './linked_traces.js' */
/** @import { Trace } from './spans.js' */
/** @import { View } from './view_state.js' */
import { spanColour } from '../components/colour.js';
import { attempt, partialNotice } from '../components/error_view.js';
import { indented, virtualList } from '../components/virtual_list.js';
import { fetchJson, fetchTrace } from '../core/api_client.js';
import { el, replace, svg } from '../core/dom.js';
import { count, counted, duration, idOf, shortId } from '../core/format.js';
import { maxOf, minOf } from '../core/lists.js';
import { allowed } from '../core/time_range.js';
import { equals } from '../core/traceql.js';
import { go, href, windowOf } from '../core/url_state.js';
import { follow, HOP_TRACES_MAX, HOPS_MAX, linksOf, rowsBeyond } from './linked_traces.js';
import { nanosSince, toTrace } from './spans.js';
import { axis, boxPath } from './timeline.js';

/** Effects are searched for this long after a trace, and for clock skew a little before it. */
const [AFTER_SECONDS, SKEW_SECONDS] = [86_400, 60];

/** The other traces that link to these. @param {Pick<Hop, 'id' | 'trace'>[]} hops */
async function searchLinking(hops) {
  const start = Math.floor(minOf(hops.map(({ trace }) => Number(trace.base))) / 1e9) - SKEW_SECONDS;
  const end = Math.ceil(maxOf(hops.map(({ trace }) => Number(trace.base) + trace.end)) / 1e9) + AFTER_SECONDS;
  const { seconds } = allowed(windowOf({ start: `${start}`, end: `${end}` }), 'search');
  const q = `{ ${hops.map(({ id }) => equals('link:traceID', id)).join(' || ')} }`;
  /** @type {{ traces?: { traceID: string }[], lack: string }} */
  const { traces = [], lack } = await fetchJson('/api/search', {
    q,
    limit: (HOPS_MAX + 1) * HOP_TRACES_MAX + 2,
    spss: 1,
    start,
    end: start + seconds,
  });
  const ids = traces.map(({ traceID }) => traceID.padStart(32, '0'));
  return { ids: ids.filter((found) => hops.every(({ id }) => id !== found)).reverse(), lack };
}

/** A trace's neighbours in words; empty if it has none. Only a trace that sends messages is worth a search. @param {Trace} trace */
export async function neighboursText(trace) {
  const causes = new Set(linksOf(trace).map(({ id }) => id)).size;
  const isProducer = trace.spans.some(({ sent }) => sent.kind === 'SPAN_KIND_PRODUCER');
  const effects = isProducer ? (await searchLinking([{ id: idOf(trace.spans[0].sent.traceId), trace }])).ids.length : 0;
  const caused = effects > HOP_TRACES_MAX ? `over ${HOP_TRACES_MAX} traces` : counted(effects, 'trace');
  return [causes > 0 && `caused by ${counted(causes, 'trace')}`, effects > 0 && `caused ${caused}`].filter(Boolean).join(', ');
}

/** @param {Trace} trace @returns {Promise<{ causes: Hop, effects: Hop, lacks: string[] }>} */
async function load(trace) {
  /** @type {string[]} */
  const lacks = [];
  /** @type {Store} */
  const store = {
    async load(id) {
      // The node refuses an id that no trace can have.
      const answer = /^(?!0+$)[\da-f]{32}$/.test(id) ? await fetchTrace(id) : {};
      lacks.push(answer.lack);
      return toTrace(answer.trace ?? {});
    },
    async linking(hops) {
      const { ids, lack } = await searchLinking(hops);
      lacks.push(lack);
      return ids;
    },
  };
  const [causes, effects] = await Promise.all([follow(trace, 'causes', store), follow(trace, 'effects', store)]);
  return { causes, effects, lacks };
}

/** @param {Hop} hop @returns {Hop[]} */
const allOf = (hop) => [hop, ...hop.next.flatMap(allOf)];

/** @param {Hop} hop */
const addressOf = ({ id, span }) => ({ trace: id, span: span && idOf(span.sent.spanId) });

/** @param {Pick<View, 'trace'>} view */
export function linked({ trace }) {
  const since = nanosSince(trace.base);
  /** @type {Awaited<ReturnType<typeof load>> | undefined} */
  let loaded;
  /** @type {(LinkedRow & { sign: string })[]} */
  let rows = [];
  /** @type {Set<Hop>} */
  const opened = new Set();
  /** The time axis, in nanoseconds since this trace's start. */
  const range = { from: 0, to: 1 };
  const head = el('div.axis');
  const list = virtualList({
    label: 'Linked traces',
    kind: 'linked-row',
    columns: { place: 'Causes, this trace, effects', wait: 'Wait', took: 'Duration', times: head },
    fill: (index) => fill(rows[index]),
    select: () => {},
    open(index) {
      const { hops } = rows[index];
      if (hops.length > 1) fold(hops);
      else if (hops.length > 0) go(addressOf(hops[0]));
    },
  });
  const status = el('div', el('p.soft', 'Following the links…'));

  /** @param {Hop[]} hops */
  function fold([first]) {
    if (!opened.delete(first)) opened.add(first);
    draw();
  }

  /** @param {(typeof rows)[number]} row @returns {ReturnType<import('../components/virtual_list.js').RowsOptions['fill']>} */
  function fill({ hops, depth, isOpen, note, sign }) {
    if (note) return [{ class: 'bound' }, indented(depth, el('span.fold'), el('span.warning', note))];
    const [first] = hops;
    const isBatch = hops.length > 1;
    const span = first.span ?? first.trace.spans.find(({ sent }) => !sent.parentSpanId) ?? first.trace.spans[0];
    const name = span
      ? span.name || '(no name)'
      : `trace ${isBatch ? '' : `${shortId(first.id)}… `}not here: sampled away, expired, or of another tenant`;
    const label = `${isBatch ? `${count(hops.length)} × ` : ''}${name}`;
    const spans = hops.flatMap((hop) => hop.trace.spans.map((one) => ({ one, offset: since(hop.trace.base) })));
    const waited = hops.filter(({ wait }) => wait >= 0);
    /** @param {number} time */
    const x = (time) => Math.round(((time - range.from) / (range.to - range.from)) * 1000);
    const waits = waited.map(({ wait, waitEnd = 0 }) => `M${x(waitEnd - wait)} 12H${x(waitEnd)}`);
    const ran = spans.flatMap(({ one, offset }) => [offset + one.start, offset + one.end]);
    /** @param {number[]} values */
    const longest = (values) => (values.length > 0 ? `${isBatch ? '≤ ' : ''}${duration(maxOf(values))}` : '');
    const others = depth > 0 && sign === '↳' && !isBatch ? new Set(linksOf(first.trace).map(({ id }) => id)).size : 0;
    return [
      {
        class: [spans.some(({ one }) => one.isFailed) && 'failed', !span && 'missing', depth === 0 && 'own'].filter(Boolean).join(' '),
        style: { '--service': span ? spanColour(span) : 'var(--soft)' },
        'aria-expanded': isBatch ? !!isOpen : null,
      },
      indented(
        depth,
        el(
          'span.fold',
          { onclick: () => isBatch && fold(hops), title: sign === '↳' ? 'Effect' : 'Cause' },
          isBatch ? (isOpen ? '▾' : '▸') : sign,
        ),
        el('span.tone'),
        span && el('span.service', span.service || '(no service)'),
        isBatch
          ? el('span.name', { onclick: () => fold(hops) }, label)
          : el('a.name', { href: href(addressOf(first)), tabindex: -1 }, label),
        el('span.aside', depth === 0 ? 'this trace' : others > 1 && `batch of ${count(others)}`),
      ),
      longest(waited.map(({ wait }) => wait)),
      spans.some(({ one }) => one.soFar !== undefined) ? 'no end' : span && longest(hops.map((hop) => hop.trace.end)),
      svg(
        'svg',
        { viewBox: '0 0 1000 24', preserveAspectRatio: 'none' },
        svg('path.waited', { d: waits.join('') }),
        svg('path.ran', { d: boxPath(range, ran, 8, 16) }),
      ),
    ];
  }

  function draw() {
    if (!loaded) return;
    const { causes, effects } = loaded;
    /** @param {LinkedRow[]} some @param {string} sign */
    const signed = (some, sign) => some.map((row) => ({ ...row, sign }));
    const above = signed(rowsBeyond([causes], opened, true), '↱');
    rows = [...above, { hops: [effects], depth: 0, sign: '' }, ...signed(rowsBeyond([effects], opened), '↳')];
    list.setCount(rows.length);
  }

  attempt(status, async () => {
    loaded = await load(trace);
    const all = [loaded.causes, loaded.effects].flatMap(allOf).filter((hop) => hop.trace.spans.length > 0);
    range.from = minOf(all.map((hop) => since(hop.trace.base)));
    range.to = maxOf([range.from + 1, ...all.map((hop) => since(hop.trace.base) + hop.trace.end)]);
    replace(head, axis({ from: 0, to: range.to - range.from }));
    draw();
    const bounds = `Links are followed for ${HOPS_MAX} hops each way and ${HOP_TRACES_MAX} traces a hop; effects are searched up to a day later.`;
    replace(status, partialNotice(...loaded.lacks), el('p.soft', rows.length === 1 && 'No link leads to or from another trace. ', bounds));
  });

  return {
    element: el('div.linked', { tabindex: -1, onfocus: () => list.element.focus() }, status, list.element),
    draw,
    select: () => {},
    close: list.close,
  };
}
