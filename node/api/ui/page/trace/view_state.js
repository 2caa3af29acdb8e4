/**
 * One open trace as its views draw it: the timeline, the flame view, the events and the details share this state, which
 * only the screen changes. Pure.
 */

/** @import { Usage } from '../agents/model_calls.js' */
/** @import { CriticalPath } from './critical_path.js' */
/** @import { Trace } from './spans.js' */
/** @import { Row } from './tree.js' */
/** @import { Usual } from './baseline.js' */
import { idOf } from '../core/format.js';
import { ALIKE, MISSING, SPAN } from './tree.js';

/**
 * @typedef {object} View
 * @property {Trace} trace
 * @property {Row[]} rows
 * @property {CriticalPath} path
 * @property {boolean} showsPath
 * @property {Map<string, Usual>} usual By operation.
 * @property {Map<Row, number>} unusual How many times its usual duration.
 * @property {Map<Row, Usage>} calls Model calls.
 * @property {Row[]} failed
 * @property {Row[]} found Rows that contain the text to find.
 * @property {Row[]} matched Rows that the search matched.
 * @property {Set<Row>} toggled Rows that are closed, and groups of similar spans that are open.
 * @property {Row} selected
 * @property {number} from Zoom, in nanoseconds since the start of the trace.
 * @property {number} to
 */

/**
 * Callbacks from a view to the trace screen.
 * @typedef {object} ViewEvents
 * @property {(row: Row) => void} select
 * @property {(row: Row) => void} fold Collapses or expands the row
 * @property {(from: number, to: number) => void} zoom
 * @property {() => void} enter Opens the details of the selected row.
 */

/** @param {Pick<View, 'toggled'>} view @param {Row} row */
export const isClosed = ({ toggled }, row) => toggled.has(row) !== (row.kind === ALIKE);

/** @param {Row} row */
const encodedId = ({ kind, span: { sent } }) => (kind === MISSING ? sent.parentSpanId : sent.spanId);

/** The id by which the URL names a row. A group has that of its first span, which as a leaf has no fold of its own. @param {Row} row */
export const rowId = (row) => idOf(encodedId(row));

/**
 * The rows for comma-separated ids from the URL, which name either folds or spans.
 * @param {Row[]} rows
 * @param {string | null | undefined} ids
 * @param {{ ofFolds?: boolean }} [options]
 */
export function rowsOf(rows, ids, { ofFolds = false } = {}) {
  /** @param {string} id */
  const bytes = (id) => (id.padStart(16, '0').match(/../g) ?? []).map((byte) => String.fromCharCode(parseInt(byte, 16) & 255));
  const wanted = new Set((ids ?? '').split(',').map((id) => btoa(bytes(id).join(''))));
  return rows.filter((row) => (ofFolds ? row.size > 1 : row.kind === SPAN) && wanted.has(encodedId(row) ?? ''));
}

const MINUTE = 60e9;
const LONG_STEPS = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1440].map((minutes) => minutes * MINUTE);

/**
 * Round times for an axis: at steps of 1, 2 or 5, and from a minute on at the steps of a clock face.
 * @param {{ from: number, to: number }} view
 * @param {number} most
 * @returns {number[]}
 */
export function ticks({ from, to }, most) {
  const rough = Math.max(1, (to - from) / Math.max(1, most));
  const power = 10 ** Math.floor(Math.log10(rough));
  const short = power * ([1, 2, 5].find((each) => each * power >= rough) ?? 10);
  const step = short < MINUTE ? short : (LONG_STEPS.find((each) => each >= rough) ?? short);
  const first = Math.ceil(from / step);
  return Array.from({ length: Math.floor(to / step) - first + 1 }, (_, at) => (first + at) * step);
}
