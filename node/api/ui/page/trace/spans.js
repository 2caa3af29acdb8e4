/**
 * The spans of an answer, with the fields needed for drawing decoded once. Other fields stay as the node sent them and are
 * decoded on demand. Pure, but for the clock that running spans are measured by.
 *
 * Times are nanoseconds since `base`, the first start of the trace: a double holds 104 days of them exactly, but not
 * the 19 digits of a Unix time.
 */

import { SOURCE_KEY } from '../core/clusters.js';
import { HOST, STATEMENT } from '../core/conventions.js';
import { FAILURE_REASON } from '../core/requests.js';
import { EXACT_CHARS_MAX } from '../core/traceql.js';

/** @typedef {{key?: string, value?: AnyValue}} KeyValue An empty key is left out. */
/**
 * @typedef {object} AnyValue OTLP's AnyValue in JSON: one of these, or none for an empty value.
 * @property {string} [stringValue]
 * @property {boolean} [boolValue]
 * @property {string | number} [intValue]
 * @property {number | string} [doubleValue]
 * @property {string} [bytesValue]
 * @property {{values?: AnyValue[]}} [arrayValue]
 * @property {{values?: KeyValue[]}} [kvlistValue]
 */
/** @typedef {{name?: string, timeUnixNano?: string, attributes?: KeyValue[], droppedAttributesCount?: number}} SpanEvent */
/** @typedef {{traceId: string, spanId: string, attributes?: KeyValue[], droppedAttributesCount?: number}} SpanLink */
/**
 * @typedef {object} Sent One span of the answer.
 * @property {string} traceId Base64, as all ids.
 * @property {string} spanId
 * @property {string} [parentSpanId]
 * @property {string} [name]
 * @property {string} [kind]
 * @property {string} [startTimeUnixNano] Digits.
 * @property {string} [endTimeUnixNano]
 * @property {KeyValue[]} [attributes]
 * @property {SpanEvent[]} [events]
 * @property {SpanLink[]} [links]
 * @property {{code?: string, message?: string}} [status]
 * @property {number} [droppedAttributesCount]
 * @property {number} [droppedEventsCount]
 * @property {number} [droppedLinksCount]
 */
/** @typedef {{name?: string, version?: string, attributes?: KeyValue[], droppedAttributesCount?: number}} Source A resource or a scope. */
/** @typedef {{resource?: Source, scopeSpans?: {scope?: Source, spans?: Sent[]}[]}} ResourceSpans */

/**
 * @typedef {object} Span
 * @property {Sent} sent
 * @property {Source} resource
 * @property {Source} scope
 * @property {string} service "" stands for a resource without `service.name`.
 * @property {string} [cluster] The cluster that stores it, if several were asked.
 * @property {string} name
 * @property {boolean} isFailed
 * @property {string} [failure] The node's reason for `isFailed`.
 * @property {string} [role] Empty for a detail.
 * @property {string} [rules] The names of the rules that have decided its role and failure.
 * @property {number[]} [critical] From, to, from, to… since its start: its own parts of the critical path.
 * @property {number} [selfTime] The time in which no child ran, if that is less than its duration.
 * @property {boolean} [isForeign] Outside the reader's view: it has only ids, times, kind, service and `isFailed`.
 * @property {number} start Nanoseconds since `base`; -1 if the span has no start.
 * @property {number} duration Nanoseconds; NaN if the span ends before it starts or lacks a time.
 * @property {number} end Equal to the start if there is no duration; the end of the trace if the span is running.
 * @property {number} [soFar] For a running span, the nanoseconds from its start until the trace was decoded.
 */

/** @typedef {{ spans: Span[], base: string, end: number }} Trace `base`: nanoseconds since 1970, in digits; `end`: the last one, since `base`. */

/** Running spans are drawn this much beyond all else. Drawn until now, one that began hours ago would leave no room for the others. */
const RUNNING_MARGIN = 1.1;
const ROLE = 'span:role';
const RULES = 'span:rules';
const CRITICAL_PATH = 'span:criticalPath';
const SELF_TIME = 'span:selfTime';
const ADDED = [ROLE, RULES, FAILURE_REASON, CRITICAL_PATH, SELF_TIME];

/** @param {{resourceSpans?: ResourceSpans[]}} trace With the node's verdicts, as `fetchTrace` gives it @returns {Trace} */
export function toTrace({ resourceSpans = [] }) {
  /** @type {Span[]} */
  const spans = resourceSpans.flatMap(({ resource = {}, scopeSpans = [] }) => {
    // The views copy the name into a key for each span. Filters use only the start of so long a name anyway.
    const service = textOf(resource.attributes, 'service.name').slice(0, EXACT_CHARS_MAX + 1).toWellFormed();
    const cluster = textOf(resource.attributes, SOURCE_KEY);
    return scopeSpans.flatMap(({ scope = {}, spans = [] }) =>
      spans.map(({ attributes, ...rest }) => {
        const failure = textOf(attributes, FAILURE_REASON);
        const path = attributes?.findLast(({ key }) => key === CRITICAL_PATH)?.value?.arrayValue;
        const selfTime = attributes?.findLast(({ key }) => key === SELF_TIME)?.value;
        return {
          sent: { ...rest, attributes: attributes?.filter(({ key = '' }) => !ADDED.includes(key)) },
          resource,
          scope,
          service,
          cluster,
          name: rest.name ?? '',
          role: textOf(attributes, ROLE),
          rules: textOf(attributes, RULES),
          failure,
          critical: path && (path.values ?? []).map(({ intValue = 0 }) => Number(intValue)),
          selfTime: selfTime && Number(selfTime.intValue ?? 0),
          isFailed: !!failure,
          isForeign: scope.name === 'vivace.foreign',
          start: -1,
          duration: NaN,
          end: -1,
        };
      }),
    );
  });
  const starts = spans.map(({ sent }) => sent.startTimeUnixNano ?? '').filter(Number);
  const base = starts.reduce((first, time) => (BigInt(time) < BigInt(first) ? time : first), starts[0] ?? '0');
  const since = nanosSince(base);
  let end = 0;
  for (const span of spans) {
    const { startTimeUnixNano: from = '', endTimeUnixNano: to = '' } = span.sent;
    if (!Number(from)) continue;
    span.start = since(from);
    const took = since(to) - span.start;
    if (took >= 0) span.duration = took;
    span.end = span.start + Math.max(took, 0);
    end = Math.max(end, span.end);
    // A part without a name only adds to a span, which has not arrived.
    if (!Number(to) && span.name) span.soFar = Math.max(0, Date.now() * 1e6 - Number(from));
  }
  const running = spans.filter(({ soFar }) => soFar !== undefined);
  if (running.length > 0) {
    for (const { sent } of running) for (const { timeUnixNano = '' } of sent.events ?? []) end = Math.max(end, since(timeUnixNano));
    end = Math.ceil(end * RUNNING_MARGIN || (running[0].soFar ?? 0));
    for (const span of running) span.end = end;
  }
  return { spans, base, end };
}

/**
 * A function that gives the nanoseconds between `base` and another Unix time, both in digits. Seconds and nanoseconds are
 * subtracted separately, so that no digit is lost.
 * @param {string} base
 */
export function nanosSince(base) {
  /** @param {string} time */
  const since = (time) => (Number(time.slice(0, -9)) - Number(base.slice(0, -9))) * 1e9 + (Number(time.slice(-9)) - Number(base.slice(-9)));
  return since;
}

/**
 * The attribute `key` if it is a string or an integer, as the node reads names; else "".
 * @param {KeyValue[] | undefined} attributes
 * @param {string} key
 */
export function textOf(attributes, key) {
  const { stringValue, intValue = '' } = attributes?.find((pair) => pair.key === key)?.value ?? {};
  return stringValue ?? String(intValue);
}

/** Characters of a statement that a row shows. */
const SUBJECT_CHARS = 200;

/** The statement or the address of a span that is named only by its verb, as `SELECT` or `HTTP POST` is. @param {Span} span */
export function subjectOf({ name, sent: { attributes, kind } }) {
  const verb = /^(?:HTTP )?([A-Z]+)$/.exec(name)?.[1];
  if (!verb) return '';
  /** @param {string[]} keys */
  const first = (keys) => keys.map((key) => textOf(attributes, key)).find(Boolean) ?? '';
  const statement = first(STATEMENT).trim().slice(0, SUBJECT_CHARS).replace(/\s+/g, ' ');
  if (statement) return statement.toUpperCase().startsWith(`${verb} `) ? statement.slice(verb.length + 1) : statement;
  const [, host = '', path = ''] = /^\w+:\/\/(?:[^/@]*@)?([^/?#]*)([^?#]*)/.exec(first(['url.full', 'http.url'])) ?? [];
  const own = first(['http.route', 'url.template', 'url.path']) || path;
  return (kind === 'SPAN_KIND_SERVER' ? own : (first(HOST) || host) + own).slice(0, SUBJECT_CHARS);
}

/** An exception that came as a log record has a name of its own. @param {SpanEvent} event */
export const isException = ({ name = '', attributes = [] }) =>
  /(^|\.)exception$/.test(name) || attributes.some(({ key = '' }) => key.startsWith('exception.'));
