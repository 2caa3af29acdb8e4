/** Tests the reader of a query's previews. */

import assert from 'node:assert/strict';
import test from 'node:test';
import { gzipSync } from 'node:zlib';

const { afterPreviews, percentOf, PREVIEWS } = await import('../page/core/previews.js');

/** @param {Buffer} bytes @param {number} size The bytes of each chunk */
function streamOf(bytes, size) {
  const chunks = Array.from({ length: Math.ceil(bytes.length / size) }, (_, at) => bytes.subarray(at * size, (at + 1) * size));
  return new Response(ReadableStream.from(chunks), { headers: { 'Content-Type': PREVIEWS } });
}

const PREVIEW = '{"preview":{"name":"größe","metrics":{"completedJobs":3,"totalJobs":8}}}\n';

test('previews and the response after them are read wherever the chunks end', async () => {
  const text = 'two\nlines';
  for (const [encoding, body] of [['identity', Buffer.from(text)], ['gzip', gzipSync(text)]]) {
    const head = JSON.stringify({ status: 422, headers: { 'content-encoding': encoding, 'x-vivace-partial': 'why' } });
    for (const size of [1, 7, 1000]) {
      const shown = [];
      const stream = streamOf(Buffer.concat([Buffer.from(`${PREVIEW}${PREVIEW}${head}\n`), body]), size);
      const response = await afterPreviews(stream, (preview) => shown.push(`${preview.name} ${percentOf(preview)}`));
      assert.deepEqual(shown, ['größe 37', 'größe 37']);
      assert.deepEqual([response.status, response.headers.get('X-Vivace-Partial'), await response.text()], [422, 'why', text]);
    }
  }
});

test('a stream that breaks off is no answer, and a usual response stays as it is', async () => {
  await assert.rejects(afterPreviews(streamOf(Buffer.from(PREVIEW), 7)));
  const usual = Response.json({});
  assert.equal(await afterPreviews(usual), usual);
});
