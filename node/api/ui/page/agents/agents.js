/** The screen of LLM applications: tokens, cost, latency and failures by model, service and user; tools; the newest conversations. */

/** @import { Series } from '../core/metrics.js' */
import { serviceLabel } from '../components/colour.js';
import { nearest, nothingIn } from '../components/empty_state.js';
import { lineChart } from '../components/line_chart.js';
import { COSTLY_MS, keepLoaded } from '../components/refresh.js';
import { countCell, pagedTable, shareCell } from '../components/tables.js';
import { fetchJson } from '../core/api_client.js';
import { el, replace } from '../core/dom.js';
import { clock, count, inSeconds, msOf } from '../core/format.js';
import { failedOf, keyOf, SERVICE, sum, total } from '../core/metrics.js';
import { measure as measureIn } from '../core/requests.js';
import { Scope } from '../core/scope.js';
import { loadSettings, settings } from '../core/settings.js';
import { thinningNote } from '../core/thinning.js';
import { allowed, stepIn } from '../core/time_range.js';
import { FAILED, labelIs, withFilter } from '../core/traceql.js';
import { between, go } from '../core/url_state.js';
import { plainText } from '../trace/attribute_value.js';
import { conversationHref, unpricedNotice } from './chat.js';
import { amount, costText, MODEL_CALLS, priceOf } from './model_calls.js';

const [MODEL, USER, TOOL, CONVERSATION] = ['llm:model', 'llm:user', 'llm:tool', 'llm:conversation'];
const TOOL_CALLS = `{ ${TOOL} != nil }`;
const SUMMED = ['inputTokens', 'cachedTokens', 'outputTokens', 'cost'];
const ROWS = 10;
/** The newest traces in which conversations are looked for. */
const TRACES_MAX = 100;

/** The models that have tokens and no price. A failed call often has neither tokens nor a model. @param {Series[]} tokens By model */
const unpricedOf = (tokens) =>
  [...new Set(tokens.filter(({ value }) => value).map(keyOf(MODEL)))].filter((model) => !priceOf(model, settings.prices));

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const scope = new Scope(state);
  const { window } = scope;
  const content = el('div.overview');
  /** The tables keep their order and length across refreshes. @type {Record<string, ReturnType<typeof pagedTable>>} */
  const tables = {};
  context.title('Agents');
  /** Reasons why answers are partial. @type {string[]} */
  let lacks = [];

  /** @param {string} q @param {number} [step] */
  async function measure(q, step) {
    const answer = await measureIn(q, window, { step });
    // Models without a price have a notice of their own.
    if (answer.codes.some((code) => code !== 'unpriced')) lacks.push(answer.lack);
    return answer;
  }

  /** The model calls, followed by the sums of `SUMMED`. @param {string} field */
  function usageBy(field) {
    const by = `${field}, ${MODEL}`;
    const stages = [`count_over_time() by (${by}, status)`, ...SUMMED.map((name) => `sum_over_time(llm:${name}) by (${by})`)];
    return Promise.all(stages.map(async (stage) => (await measure(`${MODEL_CALLS} | ${stage}`)).series));
  }

  /** @param {Series[][]} usage As from `usageBy` */
  async function cards([calls, input, , output, cost]) {
    const stages = [
      'count_over_time() by (status)',
      ...['inputTokens', 'outputTokens', 'cost'].map((name) => `sum_over_time(llm:${name})`),
    ];
    const curves = await Promise.all(stages.map((stage) => measure(`${MODEL_CALLS} | ${stage}`, stepIn(window))));
    const totals = [
      ...[calls, input, output].map((one) => count(total(one))),
      costText({ cost: total(cost), unpriced: unpricedOf([...input, ...output]) }),
    ];
    const { ends } = curves[0];
    return ['Model calls', 'Input tokens', 'Output tokens', 'Cost'].map((label, at) => {
      const chart = lineChart(`${label} over time`, label === 'Cost' ? amount : count, (from, to) =>
        go(scope.searchOf(MODEL_CALLS, between(from, to))),
      );
      /** @param {string} name @param {Series[]} series @param {string} kind */
      const line = (name, series, kind) => {
        // A sum has no sample in an interval without calls.
        const sums = sum(series, curves[at].ends.length);
        return series.length > 0 ? [{ name, class: kind, points: ends.map((end) => sums[curves[at].ends.indexOf(end)] ?? 0) }] : [];
      };
      chart.show([...line('failed', failedOf(curves[at].series), 'failed'), ...line('all', curves[at].series, 'accent')], ends);
      return el('section.card', el('h2', `${label} `, el('strong', totals[at])), chart.element);
    });
  }

  /**
   * A table by one field, ordered by cost, then input tokens, then calls.
   * @param {string} title
   * @param {string} field
   * @param {Series[][]} usage As from `usageBy`; for tools only the calls
   */
  async function breakdown(title, field, usage) {
    const isTools = field === TOOL;
    const spans = isTools ? TOOL_CALLS : MODEL_CALLS;
    if (usage[0].every(({ labels }) => (labels[field] ?? 'nil') === 'nil')) return '';
    const { series } = await measure(`${spans} | quantile_over_time(duration, 0.5, 0.95) by (${field})`);
    const [latencies, byName, ...sums] = [series, ...usage].map((some) =>
      Map.groupBy(some, ({ labels }) => String(labels[field] ?? 'nil')),
    );
    const groups = Array.from(byName, ([name, calls]) => {
      const [input = 0, cached = 0, output = 0, cost = 0] = sums.map((one) => total(one.get(name) ?? []));
      return { name, calls, tokens: [input, cached, output], cost, unpriced: unpricedOf(sums.flatMap((one) => one.get(name) ?? [])) };
    });
    groups.sort((a, b) => b.cost - a.cost || b.tokens[0] - a.tokens[0] || total(b.calls) - total(a.calls));
    const columns = ['Calls', 'Failed', 'p50', 'p95', ...(isTools ? [] : ['Input', 'Cached', 'Output', 'Cost'])];
    const heads = { [title]: '', ...Object.fromEntries(columns.map((name) => [name, 'number'])) };
    const { element, show } = (tables[title] ??= pagedTable(`by-${title.toLowerCase()}`, heads, ROWS, ''));
    show(
      groups.map(({ name, calls, tokens, cost, unpriced }) => () => {
        const value = calls[0].labels[field] ?? 'nil';
        const q = withFilter(spans, labelIs(field, value));
        return [
          el('a.cut', { href: scope.searchLink(q), title: name }, value === 'nil' ? '(none)' : field === SERVICE ? serviceLabel(name) : name),
          countCell(scope, q, total(calls)),
          shareCell(scope, withFilter(q, FAILED), { failed: total(failedOf(calls)), count: total(calls) }),
          ...[0.5, 0.95].map((p) => inSeconds(latencies.get(name)?.find(({ labels }) => Number(labels.p) === p)?.value ?? NaN) || '–'),
          ...(isTools ? [] : [...tokens.map(count), tokens.some(Boolean) ? costText({ cost, unpriced }) : '–']),
        ];
      }),
    );
    return element;
  }

  async function conversations() {
    const q = `${withFilter(MODEL_CALLS, `${CONVERSATION} != nil`)} | select(${CONVERSATION}, ${USER}, ${SERVICE})`;
    /** @type {{ traces?: any[], lack: string }} */
    const { traces = [], lack } = await fetchJson('/api/search', {
      q,
      limit: TRACES_MAX,
      spss: 1,
      ...allowed(window, 'search').params,
    });
    lacks.push(lack);
    /** @param {any} trace @param {string} key */
    const selected = (trace, key) =>
      plainText(trace.spanSets[0].spans[0].attributes?.find((/** @type {any} */ one) => one.key === key)?.value);
    const newest = [...Map.groupBy(traces, (trace) => selected(trace, CONVERSATION))].slice(0, ROWS);
    const items = newest.map(([id, [trace]]) => {
      const startMs = msOf(trace.startTimeUnixNano);
      const label = [el('span.cut', serviceLabel(selected(trace, 'service.name'), id)), el('span.soft.name', selected(trace, USER))];
      return el('li', el('a', { href: conversationHref(id, startMs) }, el('time', clock(startMs)), label));
    });
    return items.length > 0 && el('section', el('h2', 'Newest conversations'), el('ol.traces', items));
  }

  const slots = Array.from({ length: 4 }, () => el('div.contents'));

  /** Parts are loaded in turn, so that a scan that fails leaves those before it. @param {Series[][]} usage By service and model */
  async function drawAll(usage) {
    const note = thinningNote(window);
    replace(slots[0], !!note && el('p.soft', note), unpricedNotice(unpricedOf(usage.slice(1).flat())), el('div.cards', await cards(usage)));
    if (!slots[0].isConnected) replace(content, slots);
    replace(slots[1], await Promise.all([breakdown('Model', MODEL, usage), breakdown('Service', SERVICE, usage)]));
    replace(slots[2], await breakdown('User', USER, await usageBy(USER)));
    const tools = await measure(`${TOOL_CALLS} | count_over_time() by (${TOOL}, status)`);
    replace(slots[3], el('div.two', await Promise.all([breakdown('Tool', TOOL, [tools.series]), conversations()])));
  }

  async function load() {
    lacks = [];
    await loadSettings();
    const usage = await usageBy(SERVICE);
    if (total(usage[0]) > 0) await drawAll(usage);
    else {
      const link = await nearest(MODEL_CALLS);
      replace(
        content,
        el('div.nothing', nothingIn(window), el('p', link ? ['The newest model call is from ', link] : 'No span is a model call.')),
      );
    }
    return lacks;
  }
  replace(root, keepLoaded(scope, content, load, { leastMs: COSTLY_MS }), content);
}
