/** Reads the stream in which a long query sends its partial results, before its usual response. */

export const PREVIEWS = 'application/vnd.vivace.previews';
const NEWLINE = 10;

/** The share of a preview's scan that is done, in percent. @param {{ metrics?: { completedJobs?: number, totalJobs?: number } }} preview */
export const percentOf = ({ metrics: { completedJobs = 0, totalJobs = 0 } = {} }) => Math.floor((100 * completedJobs) / Math.max(totalJobs, 1));

/**
 * Passes each preview to `onPreview`, and returns the response that follows them. Any other response is returned as it is.
 * @param {Response} response
 * @param {(preview: any) => void} [onPreview]
 * @returns {Promise<Response>}
 */
export async function afterPreviews(response, onPreview) {
  if (!response.body || response.headers.get('Content-Type') !== PREVIEWS) return response;
  const reader = response.body.getReader();
  /** The bytes since the last newline, or else those of the final body. @type {Uint8Array<ArrayBuffer>[]} */
  let pieces = [];
  /** @type {{ status: number, headers: Record<string, string> } | undefined} */
  let head;
  for (let read = await reader.read(); !read.done; read = await reader.read()) {
    let rest = read.value;
    for (let end = rest.indexOf(NEWLINE); !head && end >= 0; end = rest.indexOf(NEWLINE)) {
      const line = JSON.parse(await new Blob([...pieces, rest.subarray(0, end)]).text());
      [pieces, rest] = [[], rest.subarray(end + 1)];
      if (line.preview) onPreview?.(line.preview);
      else head = line;
    }
    pieces.push(rest);
  }
  if (!head) throw new Error('The stream has ended before its answer.');
  const body = new Blob(pieces).stream();
  return new Response(head.headers['content-encoding'] === 'gzip' ? body.pipeThrough(new DecompressionStream('gzip')) : body, head);
}
