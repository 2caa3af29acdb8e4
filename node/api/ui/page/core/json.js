/** Reads and writes users' JSON without changing its numbers, which `JSON.parse` rounds to doubles. Pure. */

/** Deeper JSON is treated as text. That bounds recursion, and the indentation, which grows with the square of the depth. */
const DEPTH_MAX = 100;
/** In valid JSON: a string, an empty list or object, a sign, or a number or keyword. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|\[\s*\]|\{\s*\}|[[\]{},:]|[^\s[\]{},:]+/g;
const NESTING = new Map(Object.entries({ '[': 1, '{': 1, ']': -1, '}': -1 }));

/** A number that JavaScript would write differently, such as `1850412345678901249` or `10.50`. */
export class Digits {
  #text;

  /** @param {string} text */
  constructor(text) {
    this.#text = text;
  }

  toString() {
    return this.#text;
  }
}

/** `undefined` if the text is invalid or too deep. @param {string} text */
function tokensOf(text) {
  try {
    JSON.parse(text);
  } catch {
    return undefined;
  }
  /** @type {string[]} */
  const tokens = text.match(TOKEN) ?? [];
  let depth = 0;
  for (const token of tokens) {
    depth += NESTING.get(token) ?? 0;
    if (depth > DEPTH_MAX) return undefined;
  }
  return tokens;
}

/** The value, with `Digits` where a double would change a number; `undefined` for any other text. @param {string} text @returns {any} */
export function parseJson(text) {
  const tokens = tokensOf(text);
  if (!tokens) return undefined;
  // Each number is replaced by its position, since not every browser tells a reviver the source of a value.
  const numbered = tokens.map((token, at) => (/^[-\d]/.test(token) ? at : token)).join('');
  /** @param {string} token */
  const exact = (token) => (String(Number(token)) === token ? Number(token) : new Digits(token));
  return JSON.parse(numbered, (_, value) => (typeof value === 'number' ? exact(tokens[value]) : value));
}

/** The inverse of `parseJson`, on one line. @param {unknown} value @returns {string} */
export function jsonText(value) {
  if (value instanceof Digits) return String(value);
  if (Array.isArray(value)) return `[${value.map(jsonText).join(',')}]`;
  if (typeof value !== 'object' || value === null) return JSON.stringify(value ?? null);
  return `{${Object.entries(value).map(([key, inner]) => `${JSON.stringify(key)}:${jsonText(inner)}`).join(',')}}`;
}

/** JSON on several lines, with its numbers, the order of its keys and repeated keys as sent; `undefined` for any other text. @param {string} text */
export function indentedJson(text) {
  let depth = 0;
  const newLine = () => `\n${'  '.repeat(depth)}`;
  const parts = tokensOf(text)?.map((token) => {
    const nesting = NESTING.get(token) ?? 0;
    depth += nesting;
    if (nesting < 0) return newLine() + token;
    if (nesting > 0 || token === ',') return token + newLine();
    if (token === ':') return ': ';
    // Escapes of letters, such as `\u00e9`, are decoded.
    return token.startsWith('"') ? JSON.stringify(JSON.parse(token)) : token.replace(/\s/g, '');
  });
  return parts?.join('');
}
