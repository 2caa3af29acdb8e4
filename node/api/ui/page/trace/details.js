/**
 * The details of one span: its ancestors, attributes, events, links in both directions, and ids.
 *
 * The buttons copy, filter and exclude appear on the hovered or focused attribute. Up and down move between attributes; Tab moves
 * into the buttons and out of the list, so that 30 attributes are one tab stop.
 */

/** @import { Child } from '../core/dom.js' */
/** @import { KeyValue, Sent, Source } from './spans.js' */
/** @import { Row } from './tree.js' */
/** @import { View } from './view_state.js' */
import { between, edges, href, read, windowOf } from '../core/url_state.js';
import { pause } from '../core/api_client.js';
import { serviceLabel } from '../components/colour.js';
import { copyButton } from '../components/clipboard.js';
import { button, closeButton, el, replace } from '../core/dom.js';
import { count, duration, idOf, moment, msOf, shortId, times } from '../core/format.js';
import { attempt } from '../components/error_view.js';
import { externalLinks } from '../components/external_links.js';
import { hasNeverEnded, runningText } from '../core/running.js';
import { subjectOf } from './link_subject.js';
import { openReader } from './value_reader.js';
import { isException, nanosSince } from './spans.js';
import { ALIKE, extentOf, MISSING, parentOf, skewOf } from './tree.js';
import { linksTo, operation } from './baseline.js';
import { condition, plainText, readable } from './attribute_value.js';

/** Ancestors shown: the root and the nearest ones. */
const PATH_MAX = 8;
const PASSING_MS = 150;
/** Filter buttons of an attribute, with their operators. @type {['filter' | 'exclude', '=' | '!='][]} */
const FILTERS = [
  ['filter', '='],
  ['exclude', '!='],
];
/** The rest of a value is shown by the reader. */
const SHOWN_CHARS_MAX = 400;
const SHOWN_LINES_MAX = 8;
/** Longer values get the whole width of the panel, and a button for the reader. */
const SHORT_CHARS_MAX = 100;
const LINK_CHARS_MAX = 1000;
const NEW_TAB = { target: '_blank', rel: 'noopener noreferrer' };

/** The style sheet hides the title of an empty section. @param {string} title @param {...Child} children */
const section = (title, ...children) => el('section', el('h3', title), children);

/** @param {number | undefined} number @param {string} what */
const dropped = (number, what) => !!number && el('p.soft', `${count(number)} more ${what} were dropped by the SDK.`);

/** Why a span counts as failed, or why it does not despite its status. @param {Row['span']} span */
function outcome({ sent: { status }, isFailed, failure }) {
  const message = status?.message && shownValue('Status message', status.message);
  if (isFailed) return [message && el('p.error', '! ', message), el(message ? 'p.soft' : 'p.error', `Counts as failed: ${failure}.`)];
  return status?.code === 'STATUS_CODE_ERROR' && el('p.soft', 'Its status is error, but its outcome does not count as a failure. ', message);
}

/** @param {View} view @param {{ select: (row: Row) => void, filter: (condition: string) => void, close: () => void }} on */
export function details(view, on) {
  const { trace } = view;
  const since = nanosSince(trace.base);
  const element = el('aside.details', {
    'aria-label': 'Selected span',
    tabindex: -1,
    onkeydown: ({ key }) => key === 'Escape' && on.close(),
  });

  /** @param {Parameters<typeof attributeRows>[0]} scope @param {Source} source */
  const attributesOf = (scope, { attributes = [], droppedAttributesCount }) => [
    attributes.length > 0 && attributeRows(scope, attributes, on.filter),
    dropped(droppedAttributesCount, 'attributes'),
  ];

  /** @param {Row} row */
  function path(row) {
    /** @type {Row[]} */
    const above = [];
    for (let each = parentOf(row); each; each = parentOf(each)) above.push(each);
    above.reverse();
    const hidden = above.splice(1, above.length - PATH_MAX).length;
    const items = above.map((each) =>
      el(
        'li',
        button(serviceLabel(each.span.service, each.span.name), () => on.select(each), { class: 'jump' }),
      ),
    );
    if (hidden > 0) items.splice(1, 0, el('li.soft', `${count(hidden)} more`));
    return above.length > 0 && el('ol.path', { 'aria-label': 'Path from the root' }, items);
  }

  /** @param {Sent} span @param {number} start */
  const eventsOf = ({ events = [], droppedEventsCount }, start) =>
    section(
      'Events',
      events.map((event) => [
        el(
          `h4.${isException(event) ? 'error' : ''}`,
          event.name || '(no name)',
          el('span.soft', ` +${duration(since(event.timeUnixNano ?? '') - start)}`),
        ),
        attributesOf('event', event),
      ]),
      dropped(droppedEventsCount, 'events'),
    );

  /** @param {Sent} span */
  const linksOf = ({ traceId, links = [], droppedLinksCount }) =>
    section(
      'Links to',
      links.map((link) => {
        const [of, span] = [idOf(link.traceId), idOf(link.spanId)];
        const isHere = link.traceId === traceId;
        return [
          el(
            'a.line-link',
            { href: href({ ...(isHere ? read() : { trace: of }), span }) },
            `span ${span} of ${isHere ? 'this trace' : `trace ${shortId(of)}…`}`,
          ),
          attributesOf('link', link),
        ];
      }),
      dropped(droppedLinksCount, 'links'),
    );

  /** Incoming links cost a search: automatic for producer spans, on request for others. @param {Sent} span */
  function linksIn({ spanId, kind }) {
    const place = el('div');
    const search = () =>
      attempt(place, async () => {
        replace(place, el('p.soft', 'Searching…'));
        // Debounced, so that moving with the arrow keys does not search for each span.
        await pause(PASSING_MS);
        if (!place.isConnected) return;
        const links = await linksTo(trace, idOf(spanId));
        replace(
          place,
          links.length > 0
            ? links.map(({ text, ...to }) => el('p', el('a', { href: href(to) }, text)))
            : el('p.soft', 'None in the hour after it.'),
        );
      });
    if (kind === 'SPAN_KIND_PRODUCER') search();
    else replace(place, button('Search for them', search));
    return section('Linked from', place);
  }

  /** @param {Row} row */
  function usually({ span }) {
    const { p50 = 0, p95 = 0 } = view.usual.get(operation(span)) ?? {};
    const factor = view.unusual.get(view.selected);
    return (
      p50 > 0 &&
      el(
        `p.${factor ? 'warning' : 'soft'}`,
        factor ? [el('b', times(factor)), ' the usual'] : 'Usually',
        ` ${duration(p50)}, 95 % within ${duration(p95)}`,
      )
    );
  }

  /** The page of a span's service, in a window that has the trace. @param {Row['span']} span */
  function serviceHref({ service }) {
    const startMs = msOf(trace.base);
    const [fromMs, toMs] = edges(windowOf(read()));
    return href({ service, ...((startMs < fromMs || startMs > toMs) && between(startMs - 1_800_000, startMs + 1_800_000)) });
  }

  /** @param {Row} row */
  function spanOf(row) {
    const { span } = row;
    const { sent, scope, start, soFar } = span;
    const skew = skewOf(row, trace.end);
    const ids = Object.entries({ 'trace id': sent.traceId, 'span id': sent.spanId, 'parent id': sent.parentSpanId }).flatMap(([key, id]) =>
      id ? [{ key, value: { stringValue: idOf(id) } }] : [],
    );
    return [
      el(
        'p.facts',
        span.isForeign || 'file' in read() ? serviceLabel(span.service) : el('a.to-service', { href: serviceHref(span) }, serviceLabel(span.service)),
        el('span', sent.kind?.replace('SPAN_KIND_', '').toLowerCase() ?? 'no kind'),
        span.role && el('span.soft', `counts as a ${span.role.replace('_', ' ')}`),
        el('b', soFar === undefined ? duration(span.duration) || 'no duration' : runningText(soFar)),
        span.selfTime !== undefined && el('span.soft', `self ${duration(span.selfTime)}`),
        el(
          'span.soft',
          { title: start < 0 ? '' : moment(msOf(trace.base) + start / 1e6) },
          start < 0 ? 'no start' : start === 0 ? 'starts first' : `starts at ${duration(start)}`,
        ),
        externalLinks(() => subjectOf(span)),
      ),
      !!span.rules && el('p.soft.rules', `Classified by: ${span.rules}`),
      soFar === undefined && Number.isNaN(span.duration) ? el('p.warning', 'It ends before it starts, or lacks a time.') : usually(row),
      hasNeverEnded(soFar ?? 0) && el('p.warning', 'No end has arrived within a day: its process has died, or the end was lost.'),
      outcome(span),
      skew > 0 &&
        el('p.warning', `It begins ${duration(skew)} before its parent: the clocks of the two hosts differ by that much or more.`),
      path(row),
      section('Attributes', attributesOf('span', sent)),
      eventsOf(sent, start),
      linksOf(sent),
      linksIn(sent),
      section('Resource', attributesOf('resource', span.resource)),
      scope.name &&
        section('Scope', el('p.value', `${scope.name} ${scope.version ?? ''}`), scope.attributes && attributesOf('instrumentation', scope)),
      section('Ids', attributesOf('', { attributes: ids })),
    ];
  }

  function show() {
    const row = view.selected;
    const { kind, span, size } = row;
    const name = span.name || '(no name)';
    const title = kind === MISSING ? 'Parent not received' : kind === ALIKE ? `${count(size - 1)} × ${name}` : name;
    replace(
      element,
      closeButton(on.close),
      el('h2', { title: title.slice(0, 2000) }, title.slice(0, 300)),
      kind === MISSING
        ? el(
            'p',
            `The spans below name the parent ${idOf(span.sent.parentSpanId)}, which is not here: it was sampled away, is late, or was never sent.`,
          )
        : kind === ALIKE
          ? [
              el('p.facts', serviceLabel(span.service), el('b', duration(extentOf(row).took))),
              el('p', `${count(size - 1)} spans of one name without children, below one parent.`),
              path(row),
            ]
          : spanOf(row),
    );
    element.scrollTop = 0;
  }
  return { element, show };
}

/**
 * @param {Parameters<typeof condition>[0] | ''} scope Without one they can only be copied.
 * @param {KeyValue[]} attributes
 * @param {(condition: string) => void} filter
 */
function attributeRows(scope, attributes, filter) {
  const rows = attributes.map((attribute, at) => {
    const { key = '', value } = attribute;
    const text = plainText(value);
    const filters = FILTERS.map(([label, operator]) => {
      const wanted = scope && condition(scope, attribute, operator);
      return wanted && button(label, () => filter(wanted));
    });
    return el(
      `div.attribute.${text.length > SHORT_CHARS_MAX ? 'long' : ''}`,
      { role: 'row', tabindex: at === 0 ? 0 : -1 },
      el('span.key', { role: 'rowheader' }, breakable(key)),
      el('span.value', { role: 'gridcell' }, shownValue(key, text)),
      el('span.actions', { role: 'gridcell' }, copyButton(text, 'copy'), filters),
    );
  });
  return el('div', { role: 'grid', 'aria-label': 'Attributes', onkeydown: move }, rows);
}

/** A name with line break opportunities after its dots. @param {string} name */
const breakable = (name) => (name.length > 80 ? name : name.split(/(?<=[._])/).map((part) => [part, el('wbr')]));

/** @param {KeyboardEvent} event */
function move(event) {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  /** @type {NodeListOf<HTMLElement>} */
  const attributes = document.querySelectorAll('.attribute');
  const all = [...attributes];
  if (!step) return;
  all[all.findIndex((each) => each.contains(document.activeElement)) + step]?.focus();
  event.preventDefault();
}

/** @param {string} name @param {string} text */
function shownValue(name, text) {
  if (text.length <= LINK_CHARS_MAX && /^https?:\/\/\S+$/i.test(text)) return el('a', { href: text, ...NEW_TAB }, text);
  const whole = readable(text);
  const short = whole.slice(0, SHOWN_CHARS_MAX).split('\n', SHOWN_LINES_MAX).join('\n');
  const isCut = short.length < whole.length;
  const open = button(`Read all ${count(text.length)} characters`, () => openReader(name, text), { class: 'more' });
  return [short, isCut && '…', (isCut || text.length > SHORT_CHARS_MAX) && [' ', open]];
}
