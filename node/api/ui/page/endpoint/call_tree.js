/** Draws the answer of `/api/calltree` as a flame graph and a table: of one group of requests, or of two in comparison. */

import { colourOf, serviceLabel } from '../components/colour.js';
import { el, table } from '../core/dom.js';
import { counted, duration, percent, short } from '../core/format.js';
import { maxOf } from '../core/lists.js';
import { href } from '../core/url_state.js';

/** @typedef {{ trace: string, span: string }} Example */
/** @typedef {{ total_ms: number, self_ms: number, duration_ms: number, calls: number, errors: number, example?: Example }} Measures Per request */
/** @typedef {{ name: string, is_release: boolean, requests: number, duration_ms: number }} Group */
/**
 * @typedef {object} TreeNode
 * @property {number} depth
 * @property {string} service
 * @property {string} name
 * @property {string} [statement]
 * @property {string} [peer]
 * @property {boolean} is_n_plus_one
 * @property {{ requests: number, calls: number, time: number }} [in_loop] The share of requests with the loop; its calls and its share of the time in these
 * @property {Example} [failed_example]
 * @property {Measures[]} groups
 */
/** @typedef {{ is_sample: boolean, groups: Group[], nodes: TreeNode[], lack: string }} CallTree */

const N_PLUS_ONE = 'Of the requests that make this call, at least 10 % repeat it 5 times or more.';
const FRAME_PX = 22;
const SHARE_MIN = 0.002;
/** A difference below this share of the slower group's duration is not marked. */
const MARKED_SHARE = 0.05;
/** @type {Record<string, string>} */
const TITLES = { all: 'All requests', typical: 'Typical (p25 to p75)', slow: 'Slow (above p95)' };

/** @param {number} ms */
const inMs = (ms) => duration(ms * 1e6);
/** @param {Group} group */
const titleOf = ({ name, is_release }) => (is_release ? `Release ${name}` : TITLES[name]);
/** @param {TreeNode} node */
const nameOf = ({ name, statement, peer }) => statement ?? (peer ? `${name} → ${peer}` : name);

/** The start of each node's frame, in milliseconds: children stand side by side below their parent. Pure. @param {TreeNode[]} nodes @param {number} group */
export function frameStarts(nodes, group) {
  const next = [0];
  return nodes.map(({ depth, groups }) => {
    const start = next[depth];
    next[depth] += groups[group].total_ms;
    next[depth + 1] = start;
    return start;
  });
}

/** @param {CallTree} tree @param {number} at The group @param {number} widthMs The time of the whole width */
function flameGraph({ nodes, groups, is_sample }, at, widthMs) {
  const group = groups[at];
  const starts = frameStarts(nodes, at);
  const placed = nodes.map((node, index) => ({ ...node, startMs: starts[index] }));
  const drawn = placed.filter((node) => node.groups[at].total_ms > SHARE_MIN * widthMs);
  const frames = drawn.map((node) => {
    const { total_ms, self_ms, calls, errors, example } = node.groups[at];
    const share = percent(total_ms / group.duration_ms);
    const title = [
      `${node.service} ${nameOf(node)}`,
      `${share} of the critical path: ${inMs(total_ms)}, self ${inMs(self_ms)}`,
      `${short(calls)} calls per request, ${percent(errors / calls)} errors`,
    ].join('\n');
    const style = {
      left: `${(100 * node.startMs) / widthMs}%`,
      width: `${(100 * total_ms) / widthMs}%`,
      top: `${node.depth * FRAME_PX}px`,
      '--service': colourOf(node.service),
    };
    const props = { href: href({ ...example }), title, style, tabindex: -1 };
    return el(`a.frame.cut.${errors > 0 ? 'has-errors' : ''}`, props, el('b', share), ` ${node.service} `, calls >= 1.5 && `${short(calls)} × `, nameOf(node));
  });
  const height = `${(maxOf([0, ...drawn.map(({ depth }) => depth)]) + 1) * FRAME_PX}px`;
  const size = `${is_sample ? 'a sample of ' : ''}${counted(group.requests, 'request')}`;
  return [el('h3', titleOf(group), el('span.service', ` mean ${inMs(group.duration_ms)}, from ${size}`)), el('div.frames', { style: { height } }, frames)];
}

/** @param {TreeNode} node @param {number} at */
function nameCell(node, at) {
  const props = { href: href({ ...(node.groups[at].example ?? node.groups[0].example) }), title: nameOf(node) };
  const style = { 'padding-left': `${Math.min(node.depth, 16) * 12}px` };
  return el('div.indent', { style }, el('a.cut.plain', props, serviceLabel(node.service, nameOf(node))), node.is_n_plus_one && el('span.badge.warning', { title: N_PLUS_ONE }, 'N+1'));
}

/** @param {TreeNode} node @param {number} at */
function errorsCell({ groups, failed_example }, at) {
  const { errors, calls } = groups[at];
  return errors > 0 ? el('a.error', { href: href({ ...failed_example }) }, percent(errors / calls)) : '–';
}

/** @param {string[]} names */
const headsOf = (names) => ({ Span: '', ...Object.fromEntries(names.map((name) => [name, 'number'])) });

/** @param {CallTree} tree @param {number} at */
function groupTable({ nodes, groups }, at) {
  const rows = nodes.map((node) => {
    const { total_ms, self_ms, duration_ms, calls } = node.groups[at];
    const shares = [total_ms, self_ms].map((ms) => percent(ms / groups[at].duration_ms || 0));
    return [nameCell(node, at), ...shares, inMs(self_ms), short(calls), inMs(duration_ms / calls), errorsCell(node, at)];
  });
  return table('call-tree', headsOf(['Critical path', 'Self', 'Self time', 'Calls per request', 'Mean duration', 'Errors']), rows);
}

/** @param {CallTree} tree @param {number} base @param {number} other */
function comparisonTable({ nodes, groups }, base, other) {
  const markedMs = MARKED_SHARE * Math.max(groups[base].duration_ms, groups[other].duration_ms);
  const rows = nodes
    .filter((node) => node.groups[base].calls + node.groups[other].calls > 0)
    .map((node) => {
      const before = node.groups[base];
      const after = node.groups[other];
      const addedMs = after.self_ms - before.self_ms;
      const difference = el(addedMs >= markedMs ? 'b.error' : -addedMs >= markedMs ? 'b' : 'span.soft', addedMs > 0 && inMs(addedMs) !== '0' && '+', inMs(addedMs));
      const errors = [errorsCell(node, base), ' → ', errorsCell(node, other)];
      return [nameCell(node, other), inMs(before.self_ms), inMs(after.self_ms), difference, `${short(before.calls)} → ${short(after.calls)}`, errors];
    });
  return table('call-tree', headsOf([...[base, other].map((at) => `Self time, ${groups[at].name}`), 'Difference', 'Calls per request', 'Errors']), rows);
}

/** @param {CallTree} tree */
const repeatedCalls = ({ nodes }) =>
  nodes
    .filter((node) => node.is_n_plus_one)
    .sort((a, b) => b.groups[0].total_ms - a.groups[0].total_ms)
    .slice(0, 3)
    .map((node) => {
      const { example } = node.groups[0];
      const { requests = 0, calls = 0, time = 0 } = node.in_loop ?? {};
      return el(
        'p.partial',
        el('b', `N+1 ${node.statement ? 'query' : 'call'} in ${node.service}: `),
        el('a', { href: href({ ...example }) }, el('code', nameOf(node))),
        ` runs in a loop of ${short(calls)} times in ${percent(requests)} of all requests. It takes ${percent(time)} of their time.`,
      );
    });

/** @param {CallTree} tree @param {number[]} shown One group, or a baseline and another */
export function callTreeView(tree, shown) {
  const widthMs = maxOf(shown.map((at) => tree.groups[at].duration_ms));
  return [
    repeatedCalls(tree),
    shown.map((at) => flameGraph(tree, at, widthMs)),
    el('p.soft', 'Width is time on the critical path. Self times add up to the duration of a request. Click a span for an example trace.'),
    shown.length > 1 ? comparisonTable(tree, shown[0], shown[1]) : groupTable(tree, shown[0]),
  ];
}
