// Datasets near the size limits.
import assert from "node:assert/strict";
import { test } from "node:test";

import { photoFolder } from "./image_samples.js";
import { textFolder } from "./text_samples.js";

test("the oldest photos are used even if all exceed 64 MB, and too many are refused (PHONE-097)", async () => {
  const photos = Array.from({ length: 510 }, (_, n) => ({ label: n < 60 ? "0" : "1" }));
  const prepare = (side) => photoFolder({ shape: [3, side, side], classes: null, classCount: 2 }, photos, async () => ({ width: 1, height: 1, data: [255, 0, 0, 255] }));
  const { files: [x, , y] } = await prepare(224);
  assert.deepEqual([...new Int32Array(y.bytes.slice(-4 * 510).buffer)], photos.map(({ label }) => Number(label)));
  assert.equal(x.chunks.slice(1).reduce((sum, chunk) => sum + (chunk.size ?? chunk.length), 0), 510 * 3 * 224 * 224);
  await assert.rejects(prepare(1024), /at most 127 photos/);
});

test("every text is used even if its windows exceed 64 MB (PHONE-097)", async () => {
  const target = { shape: [1023], outputShape: [256], tokenizer: { type: "bytes" }, predictsNextToken: true };
  const { files: [x], findings } = await textFolder(target, [{ text: "zz" }, { text: "a".repeat(17_000) }]);
  assert.ok(x.bytes.includes("z".charCodeAt(0)));
  assert.match(findings[0].text, /1 in 2 overlapping windows/);
});
