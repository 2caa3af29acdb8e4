/** Writes text into the shell commands that the page offers to copy. Pure. */

const PLAIN_WORD = /^[\w-][\w.:/@=+,-]*$/;

/**
 * A text as one word of sh, bash, zsh and fish. A terminal obeys pasted control characters even between quotes, so they are replaced.
 * @param {string} text
 */
export function shellWord(text) {
  if (PLAIN_WORD.test(text)) return text;
  // Backslashes stand outside the quotes too, because fish reads them as escapes inside.
  return `'${text.replace(/\p{Cc}/gu, '\uFFFD').replace(/['\\]/g, (sign) => `'\\${sign}'`)}'`;
}
