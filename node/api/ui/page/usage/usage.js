/** The usage screen: a tenant's stored bytes, their growth and forecast, bars by attribute, service and span name, and the rules that drop them. */

/** @import { Child } from '../core/dom.js' */
/** @import { Curve } from './curves.js' */
import { copyButton } from '../components/clipboard.js';
import { colourOf, serviceLabel } from '../components/colour.js';
import { dialog } from '../components/dialog.js';
import { partialNotice } from '../components/error_view.js';
import { lineChart } from '../components/line_chart.js';
import { COSTLY_MS, keepFresh } from '../components/refresh.js';
import { fetchJson } from '../core/api_client.js';
import { button, el, replace, table } from '../core/dom.js';
import { clock, count, counted, inSeconds, percent, short, size } from '../core/format.js';
import { maxOf } from '../core/lists.js';
import { attribute, equals, isQueryable, serviceIs, withFilter } from '../core/traceql.js';
import { Scope } from '../core/scope.js';
import { between, go } from '../core/url_state.js';
import { cumulative, daily, forecast } from './curves.js';

/** @typedef {{ bytesPerDay: number, plateauBytes: number, kind: 'CollectorFilter' | 'Redact', rule: string }} Saving */
/** @typedef {{ name: string, service?: string, bytes: number, spans?: number, services?: Share[], saving?: Saving }} Share */
/** @typedef {{ storedBytes: number, storedSpans: number }} Totals */

/** Poll interval while nothing is stored. */
const WAIT_MS = 5000;
/** Rows of a table until all are asked for. */
const ROWS = 12;
/** The titles of the tables that show all their rows, also after a refresh. */
const expanded = new Set();
/** The node names in parentheses all that is no attribute, service or span name. @param {string} name */
const isNamed = (name) => !/^\(.*\)$/s.test(name);

/** The spans with an attribute. @param {string} name Its scope, a dot, and its key without quotes */
export function attributeFilter(name) {
  const dot = name.indexOf('.');
  return `{ ${attribute(name.slice(0, dot), name.slice(dot + 1))} != nil }`;
}

/** @param {string} service @param {string} name */
export const spanNameFilter = (service, name) =>
  [isNamed(service) ? serviceIs(service) : '', isNamed(name) ? equals('name', name) : ''].reduce(withFilter, '{ }');

/** @type {Record<string, string>} */
const WAITING = {
  TooSmall: 'deletes nothing, because an hour of spans exceeds it. Raise it, or send less.',
  Delayed: 'would delete more than a fifth at once, and waits first (a day by default). If that is a mistake, raise it.',
};

/** For each kind of rule: where it goes, and what is lost. */
const RULE_ADVICE = {
  CollectorFilter: [
    'Add this processor to your OpenTelemetry Collector, and list “filter/noisy” in its traces pipeline:',
    'The spans are then gone from searches and counts, also when they fail, and their children lose their parent.',
  ],
  Redact: [
    'Add this rule to the list “redact” in the tenant’s limits:',
    'New spans then lack the attribute, in every service and scope. It is still sent to the nodes.',
  ],
};

/** A window of whole hours or days that reaches this far back, with room for the time until a click. Pure. @param {number} ageMs */
export function windowCovering(ageMs) {
  const hours = Math.ceil(Math.max(0, ageMs) / 3_600_000 + 0.25);
  return hours <= 48 ? `${hours}h` : `${Math.ceil(hours / 24)}d`;
}

/** A period to the hour or the minute. @param {number} seconds */
const period = (seconds) => inSeconds(seconds < 60 ? Math.round(seconds) : Math.round(seconds / 60) * 60);

/** @param {Scope} scope @param {string} label @param {number} bytes @param {Child} note @param {Curve} curve @param {number} [budget] */
function card(scope, label, bytes, note, { points, ends }, budget) {
  /** @param {number} from @param {number} to */
  const search = (from, to) => from < Date.now() && go(scope.searchOf('{ }', between(from, to)));
  const { element, show } = lineChart(label, size, search, { zoomsInPlace: true });
  const limit = budget ? [{ name: 'budget', points: points.map(() => budget), class: 'p99' }] : [];
  show([{ name: 'stored', points, class: 'accent' }, ...limit], ends.length > 1 ? ends : []);
  return el('section.card', el('h2', `${label} `, el('strong', size(bytes))), element, el('p.soft', note));
}

/** @param {Share} share @param {Saving} saving @param {Totals} totals */
function showRule({ name, service, bytes, spans }, { bytesPerDay, plateauBytes, kind, rule }, { storedBytes, storedSpans }) {
  const [place, loss] = RULE_ADVICE[kind];
  dialog(
    service === undefined ? `Drop ${name}` : `Drop ${name} of ${service}`,
    el(
      'p',
      `This saves ${spans ? `${percent(spans / storedSpans)} of the spans and ` : ''}${percent(bytes / storedBytes)} of the bytes: `,
      `${size(bytesPerDay)} a day, and ${size(plateauBytes)} once the bucket levels off.`,
    ),
    el('p', place),
    el('div.command.lines', el('code', rule), copyButton(rule)),
    el('p.soft', loss),
  );
}

/**
 * A table of shares with bars, which are divided by service.
 * @param {string} title
 * @param {Share[]} shares
 * @param {Totals} totals
 * @param {(share: Share) => Child} nameOf
 */
function bars(title, shares, totals, nameOf) {
  const total = totals.storedBytes;
  const hasSavings = shares.some(({ saving }) => saving);
  const most = maxOf(shares.map(({ bytes }) => bytes));
  const hasSpans = shares[0]?.spans !== undefined;
  /** @param {Share} part */
  const segment = ({ name, service = name, bytes }) =>
    el('span', {
      title: `${service}: ${size(bytes)}, ${percent(bytes / total)}`,
      style: { width: `${(100 * bytes) / most}%`, background: isNamed(service) ? colourOf(service) : 'var(--edge)' },
    });
  /** @param {Share} share */
  const row = (share) => {
    const { name, bytes, spans, services, saving } = share;
    const first = services?.[0];
    return [
      nameOf(share),
      el('div.stack', (services ?? [share]).map(segment)),
      size(bytes),
      percent(bytes / total),
      hasSpans ? spans && size(bytes / spans) : first && isNamed(first.name) && [serviceLabel(first.name), ` ${percent(first.bytes / total)}`],
      ...(hasSavings ? [saving && button(`${size(saving.bytesPerDay)}/day`, () => showRule(share, saving, totals), { class: 'link', title: `Show the rule that drops ${name}` })] : []),
    ];
  };
  const heads = { [title]: '', Share: 'wide', Stored: 'number', '%': 'number', ...(hasSpans ? { 'Per span': 'number' } : { 'Most from': '' }), ...(hasSavings && { 'Drop to save': 'number' }) };
  const section = el('section');
  /** @param {number} rows @returns {HTMLElement} */
  const draw = (rows) =>
    replace(
      section,
      table('shares', heads, shares.slice(0, rows).map(row)),
      shares.length > rows && button(`All ${shares.length}`, () => expanded.add(title) && draw(Infinity), { class: 'link' }),
    );
  return draw(expanded.has(title) ? Infinity : ROWS);
}

/** @param {{ isSampled: boolean, spansRead: number, attributes: Share[], services: Share[], spanNames: Share[] }} breakdown @param {Totals} totals @param {Scope} scope */
function breakdownOf({ isSampled, spansRead, attributes, services, spanNames }, totals, scope) {
  /** @param {Child} text @param {string | false} address */
  const link = (text, address) => (address ? el('a.cut', { href: address }, text) : el('span.cut.soft', text));
  /** @param {Share} share */
  const attributeName = ({ name }) => link(name, isNamed(name) && isQueryable(name) && scope.searchLink(attributeFilter(name)));
  /** @param {Share} share */
  const spanName = ({ name, service }) =>
    service === undefined ? link(name, false) : link(serviceLabel(service, name), scope.searchLink(spanNameFilter(service, name)));
  return [
    el('p.soft', isSampled ? `Estimated from a sample of ${count(spansRead)} spans.` : 'Counted in all blocks.', ' Sizes are after compression.'),
    bars('Attribute', attributes, totals, attributeName),
    el(
      'div.two',
      bars('Service', services, totals, ({ name }) => (isNamed(name) ? link(serviceLabel(name), scope.link({ service: name })) : link(name, false))),
      bars('Span name', spanNames, totals, spanName),
    ),
  ];
}

/** @param {string} whose @param {{ maxBytes: number, state: string, holdsSeconds?: number }} [budget] */
function budgetNote(whose, budget) {
  if (!budget) return false;
  const { maxBytes, state, holdsSeconds } = budget;
  const text = `${whose} budget of ${size(maxBytes)} `;
  return WAITING[state] ? el('p.partial', text, WAITING[state]) : holdsSeconds !== undefined && el('p', text, `holds ${period(holdsSeconds)}.`);
}

/** @param {string} name @param {any} usage @param {{ nowUnixMs: number, cluster?: any }} report @param {Scope} scope */
function tenantView(name, usage, { nowUnixMs, cluster }, scope) {
  const { storedBytes, storedSpans, received, history, breakdown, budget, keptSeconds, retentionSeconds, sampling } = usage;
  const arrived = el(
    'p.soft',
    `Received since the nodes started: ${counted(received.spans, 'span')}, ${size(received.bytes)}. `,
    `In the last minute: ${short(received.spansPerMinute / 60)} spans/s, ${size(received.bytesPerMinute / 60)}/s.`,
    received.sampledOutSpans > 0 && ` Sampled out: ${counted(received.sampledOutSpans, 'span')}, lately ${short((received.sampledOutSpansPerMinute ?? 0) / 60)} spans/s.`,
    cluster?.deletingBytes > 0 && ` The bucket also holds ${size(cluster.deletingBytes)} that wait for their deletion.`,
  );
  const target = sampling?.spansPerSecond ? `, for a target of ${count(sampling.spansPerSecond)} spans/s` : '';
  const sampled = sampling && el('p', `Sampling at ingestion keeps ${sampling.percent} % of the traces${target}. Queries also count the dropped ones, but the stored figures below do not.`);
  if (!history) return el('section', el('h1', `${name} has stored nothing yet`), el('p', 'Spans count once they are flushed into a block.'), arrived, sampled);
  /** @type {Share[]} */
  const attributes = breakdown?.attributes ?? [];
  const pairs = attributes.flatMap(({ name, services = [] }) => services.map((service) => ({ ...service, of: name })));
  const [largest] = pairs.filter(({ name, of }) => isNamed(name) && isNamed(of)).sort((a, b) => b.bytes - a.bytes);
  const limit = Math.min(budget?.maxBytes ?? Infinity, cluster?.budget?.maxBytes ?? Infinity);
  return [
    el(
      'section',
      el('h1', largest ? `${largest.of} of ${largest.name} is ${breakdown.isSampled ? 'about ' : ''}${percent(largest.bytes / storedBytes)} of ${size(storedBytes)}` : `${size(storedBytes)} stored`),
      !cluster && el('p', `Tenant ${name}`),
      arrived,
      sampled,
      budgetNote('The tenant’s', budget),
      budgetNote('The cluster’s', cluster?.budget),
    ),
    el(
      'div.cards',
      card(scope, 'Stored', storedBytes, `${counted(storedSpans, 'span')} since ${clock(usage.oldestUnixMs)}`, cumulative(history)),
      card(scope, 'Growth a day', usage.growthBytesPerDay, `Measured over ${period(usage.growthMeasuredSeconds)}`, daily(history)),
      card(
        scope,
        'Levels off at',
        usage.plateauBytes,
        `Spans stay ${period(keptSeconds)}, by ${keptSeconds < retentionSeconds ? 'a size budget' : 'their retention'}`,
        forecast(usage, Math.ceil(nowUnixMs / 60_000) * 60_000),
        // A budget far above the forecast would flatten its curve.
        limit < 3 * Math.max(storedBytes, usage.plateauBytes) ? limit : undefined,
      ),
    ),
    breakdown && breakdownOf(breakdown, usage, scope),
  ];
}

/** @type {import('../start.js').Module['open']} */
export function open(root, state, context) {
  const problems = el('div.problems');
  const notices = el('div.notices');
  const content = el('div.overview', 'Counting…');
  replace(root, problems, notices, content);
  context.title('Usage');
  expanded.clear();
  keepFresh(problems, async () => {
    const report = await fetchJson('/api/usage');
    const tenants = Object.entries(report.tenants);
    /** The figures are of all stored spans, so their links cover as much time. @param {string} name @param {{ oldestUnixMs?: number }} usage */
    const scopeOf = (name, { oldestUnixMs = report.nowUnixMs }) =>
      new Scope({ usage: '', tenant: state.tenant && name, since: windowCovering(report.nowUnixMs - oldestUnixMs) });
    replace(notices, partialNotice(...(report.missing ?? [])));
    replace(content, tenants.map(([name, usage]) => tenantView(name, usage, report, scopeOf(name, usage))));
    return tenants.some(([, usage]) => usage.history) ? COSTLY_MS : WAIT_MS;
  });
}
