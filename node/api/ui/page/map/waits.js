/**
 * The waits of consumers, and the calls that only links show. Counts have neither, because links cross traces, so both take scans. These
 * run by themselves only where the node says that they are cheap.
 */

/** @import { Counts } from '../core/counts.js' */
/** @import { Series } from '../core/metrics.js' */
/** @import { Window } from '../core/url_state.js' */
/** @import { Call } from './layout.js' */
import { attempt, partialNotice } from '../components/error_view.js';
import { ApiError } from '../core/api_client.js';
import { ofSpan, QUEUE } from '../core/conventions.js';
import { button, el, replace } from '../core/dom.js';
import { clock, inSeconds } from '../core/format.js';
import { failedOf, firstLabel, SERVICE, total, valuesBy } from '../core/metrics.js';
import { FAILURE, inService, measure, NAMESPACES } from '../core/requests.js';
import { allowed } from '../core/time_range.js';
import { isBlank, labelIs, withFilter } from '../core/traceql.js';
import { edges, fixedWindow } from '../core/url_state.js';
import { merged } from './calls.js';
import { partsOf, toVertex } from './vertex.js';

const WAIT = 'quantile_over_time(link:wait, 0.95)';
const WAIT_AFTER_PARENT = 'quantile_over_time(span:wait, 0.95)';
/** Each consumer that names no queue costs a query, and each of its sources three. */
const LINKED_MAX = 10;
const QUEUES = ofSpan(QUEUE);
const PARENT_QUEUES = QUEUES.map((field) => `parent.${field}`);
const CONSUMED = 'kind = consumer && span:peerType = "consumes"';

/** @param {Series['labels']} labels @param {string[]} names */
const textsOf = (labels, names) => names.map((name) => (labels[name] === 'nil' ? '' : String(labels[name] ?? '')));

/** @param {string[]} keys @param {string} test */
const anyOf = (keys, test) => keys.map((key) => `span.${key} ${test}`).join(' || ');

/** @typedef {{ q?: string, service?: string, namespace?: string }} Consumers Those among the spans of a filter, or those of a service */

/**
 * @typedef {object} Waits
 * @property {Map<string, number>} seconds The 95th percentile, by `waitKey`
 * @property {Call[]} linked The calls that only links show
 * @property {number} fromMs The time that was scanned
 * @property {number} toMs
 * @property {boolean} isPart Whether that is less than the window
 * @property {string[]} lacks
 */

/** @param {string} queue Its vertex @param {string} service @param {string} [namespace] */
const waitKey = (queue, service, namespace = '') => `${queue}\n${namespace ? toVertex(service, '', namespace) : toVertex(service)}`;

/** What a scan can find, according to the counts by call. Pure. @param {Consumers} only @param {Counts} counts */
function consumersIn(only, { rows, linking }) {
  const isChosen = (/** @type {{ service: string }} */ { service }) => service === (only.service ?? service);
  const links = linking.filter(isChosen);
  return {
    hasConsumers: rows.some((row) => row.type === 'consumes' && isChosen(row)),
    hasNamedLinks: links.some(({ queue }) => queue),
    hasUnnamedLinks: links.some(({ queue }) => !queue),
  };
}

/** The part of a window that is scanned. Pure. @param {Window} window @param {Counts} counts */
export const scannedPart = (window, { quickScan }) => allowed(quickScan ? fixedWindow(quickScan.start, quickScan.end) : window);

/** @param {Consumers} only @param {Counts} counts By call @returns {Promise<Waits>} */
export async function scanWaits(only, counts) {
  const { window } = counts.scope;
  const { hasConsumers, hasNamedLinks, hasUnnamedLinks } = consumersIn(only, counts);
  const filter = withFilter(only.q ?? '{ }', only.service === undefined ? '' : inService({ service: only.service, namespace: only.namespace }));
  const part = scannedPart(window, counts);
  const [fromMs, toMs] = edges(part);
  /** @type {string[]} */
  const lacks = [];
  /** @param {string} q */
  async function seriesOf(q) {
    const { series, lack } = await measure(q, part);
    lacks.push(lack);
    return series;
  }
  /** Following links can meet limits that the counts do not; the map then stays without. @param {unknown} error */
  function withoutLinks(error) {
    if (!(error instanceof ApiError) || error.wants) throw error;
    lacks.push(`links were not followed: ${error.message}`);
    return [];
  }
  /** The calls of consumers that name no queue, from the queue that their linked span names, or else from its service. */
  async function callsByLinks() {
    const unnamed = withFilter(filter, `${CONSUMED} && span:peer = "" && link:spanID != ""`);
    /** @param {Series[]} series */
    const busiest = (series) => {
      if (series.length > LINKED_MAX) lacks.push(`links of consumers that name no queue are shown for the ${LINKED_MAX} busiest`);
      return series.toSorted((a, b) => (b.value ?? 0) - (a.value ?? 0)).slice(0, LINKED_MAX);
    };
    /** @type {Call[]} */
    const calls = [];
    for (const consumer of busiest(await seriesOf(`${unnamed} | count_over_time() by (${SERVICE})`))) {
      const to = toVertex(textsOf(consumer.labels, [SERVICE])[0]);
      const [own, by] = [withFilter(unnamed, labelIs(SERVICE, consumer.labels[SERVICE])), [SERVICE, 'kind', ...QUEUES]];
      for (const { labels } of busiest(await seriesOf(`${own} ->> { } | count_over_time() by (${by})`))) {
        const [service, kind, ...queues] = textsOf(labels, by);
        const source = `{ ${by.map((name) => labelIs(name, labels[name])).join(' && ')} }`;
        const [q, failed] = [own, withFilter(own, FAILURE)].map((spans) => `${source} <<- ${spans}`);
        const stages = ['count_over_time() by (span:failed)', 'quantile_over_time(duration, 0.95)', WAIT];
        const [spans, ...quantiles] = await Promise.all(stages.map((stage) => seriesOf(`${q} | ${stage}`)));
        const [p95, wait] = quantiles.map((series) => (series[0]?.value ?? NaN) * 1e9);
        // A linked consumer names the queue that it read, not one that it wrote to.
        const queue = kind !== 'consumer' && queues.find(Boolean);
        const from = queue ? toVertex(queue, 'queue') : toVertex(service);
        if (total(spans) > 0 && from !== to)
          calls.push({ from, to, scope: counts.scope.during(part), q, failed, calls: total(spans), errors: total(failedOf(spans)) / total(spans), p95, wait });
      }
    }
    return calls;
  }
  /**
   * A percentile is grouped by four attributes at most, so the second kind of namespace takes a scan of its own, where a service has it.
   * @param {string} consumers @param {string} stage @param {string[]} queues
   */
  async function waitsBy(consumers, stage, queues) {
    const [first, second] = NAMESPACES;
    const series = await seriesOf(`${consumers} | ${stage} by (${SERVICE}, ${first}, ${queues})`);
    const others = series.filter(({ labels }) => !textsOf(labels, [first])[0]);
    if (!others.some(({ labels }) => counts.rows.some((row) => row.namespace && row.service === labels[SERVICE]))) return series;
    const rest = await seriesOf(`${withFilter(consumers, isBlank(first))} | ${stage} by (${SERVICE}, ${second}, ${queues})`);
    return [...series.filter((one) => !others.includes(one)), ...rest];
  }
  const waiting = withFilter(filter, `kind = consumer && (${anyOf(QUEUE, '!= nil')})`);
  /** A consumer that is the child of its producer is counted under the producer's name for the queue, if there is one. */
  async function waitsOfChildren() {
    const children = withFilter(filter, 'kind = consumer && parent.span:kind = producer');
    const series = await waitsBy(children, WAIT_AFTER_PARENT, PARENT_QUEUES);
    const named = series.filter(({ labels }) => textsOf(labels, PARENT_QUEUES).some(Boolean));
    if (named.length === series.length) return named;
    const unnamed = withFilter(children, PARENT_QUEUES.map((field) => `${field} = nil`).join(' && '));
    return [...(await waitsBy(unnamed, WAIT_AFTER_PARENT, QUEUES)), ...named];
  }
  const [waitedAsChild, waited, linked] = await Promise.all([
    hasConsumers ? waitsOfChildren() : [],
    hasNamedLinks ? waitsBy(waiting, WAIT, QUEUES).catch(withoutLinks) : [],
    hasUnnamedLinks ? callsByLinks().catch(withoutLinks) : [],
  ]);
  const isPart = part.seconds < window.seconds;
  if (isPart && linked.length > 0) lacks.push(`calls that only links show are those of the newest ${inSeconds(part.seconds)}`);
  const seconds = valuesBy(
    [...waitedAsChild, ...waited],
    ({ labels }) => waitKey(toVertex(firstLabel(labels, [...PARENT_QUEUES, ...QUEUES])[1], 'queue'), String(labels[SERVICE]), firstLabel(labels, NAMESPACES)[1]),
  );
  return { seconds, linked, fromMs, toMs, isPart, lacks };
}

/** The counted calls with their waits, and with those that only links show. Pure. @param {Call[]} calls @param {Waits} [waits] */
export function withWaits(calls, waits) {
  if (!waits) return calls;
  const counted = calls.map((call) => ({ ...call, wait: (waits.seconds.get(waitKey(call.from, partsOf(call.to)[0], call.namespaces?.to)) ?? NaN) * 1e9 }));
  return merged([...counted, ...waits.linked].map((call) => ({ ...call, isRecentWait: waits.isPart })));
}

/** The latest scan of a screen, and the button that starts one. A scan that the reader has asked for outlasts a refresh, which does not repeat it. */
export class WaitScanner {
  element = el('div.soft.range.waits');
  /** @type {Waits | undefined} */
  waits;

  /** @param {Consumers} only @param {() => void} onScanned */
  constructor(only, onScanned) {
    this.only = only;
    this.onScanned = onScanned;
  }

  /** Scans if that is cheap, and otherwise offers it. @param {Counts} counts By call */
  async update(counts) {
    const isUseful = Object.values(consumersIn(this.only, counts)).includes(true);
    if (!isUseful) {
      this.waits = undefined;
      replace(this.element);
    } else if (counts.fewSpans) await this.#scan(counts);
    else this.#offer(counts);
  }

  /** @param {Counts} counts */
  async #scan(counts) {
    this.waits = await scanWaits(this.only, counts);
    if (counts.fewSpans) replace(this.element, partialNotice(...this.waits.lacks));
    else this.#offer(counts);
    this.onScanned();
  }

  /** @param {Counts} counts */
  #offer(counts) {
    const scan = () => {
      replace(this.element, 'Scanning for waits…');
      attempt(this.element, () => this.#scan(counts));
    };
    const { waits } = this;
    replace(
      this.element,
      waits ? `Waits are those of ${clock(waits.fromMs)} to ${clock(waits.toMs)}. ` : 'The waits of messages, and calls that only links show, take a scan. ',
      button(waits ? 'Scan again' : `Scan ${inSeconds(scannedPart(counts.scope.window, counts).seconds)}`, scan, { class: 'more' }),
      partialNotice(...(waits?.lacks ?? [])),
    );
  }
}
