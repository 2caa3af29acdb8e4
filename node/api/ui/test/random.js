/** Seeded random values for property tests. `VIVACE_SEED` chooses other ones. */

export const SEED = Number(process.env.VIVACE_SEED ?? 1);

/** Parts of texts that mean something to TraceQL, a regular expression, a shell, a URL, JSON or JavaScript. */
const PIECES = [
  ...'"\'`\\{}()[]|&,=<>!~^$*+?.:;/#%@- \t\n\r\0\b\x1b\x7f',
  ...'aZ7éİß世\u0085\u00a0\u2028\u202e\ufeff\ud7ff\uffff😀\u{10ffff}',
  ...String.raw`&& || // /* */ $& $1 $' $HOME \n \b \Q %22 {id} {other} span. resource.service.name`.split(' '),
  '{  }',
  ' with(',
  '| select(',
];
/** Texts that mean something as a whole. */
const WORDS = [
  '',
  ...'nil true false error server with select rate sum_over_time minInt NaN * __proto__ constructor toString'.split(' '),
  ...'0 503 007 -1 1.10 1.5 1e3 5s 9007199254740993 99999999999999999999 (none) {id} {other}'.split(' '),
  'GET /api/v1.0/users/{id}',
  'a… [9,999 bytes; whole in its trace]',
];

export function random(seed = SEED) {
  let state = seed;
  /** @param {number} bound */
  function below(bound) {
    state = (Math.imul(state, 1103515245) + 12345) >>> 0;
    return (state >>> 8) % bound;
  }
  /** @template T @param {T[]} list */
  const pick = (list) => list[below(list.length)];
  const text = () => (below(4) === 0 ? pick(WORDS) : Array.from({ length: 1 + below(6) }, () => pick(PIECES)).join(''));
  return { below, pick, text };
}
