// Datasets near the size limits.
import assert from "node:assert/strict";
import { test } from "node:test";

import { photoFolder } from "./image_samples.js";
import { MediaLibrary } from "./library.js";
import { readSeries } from "./series_import.js";
import { seriesFolder } from "./series_samples.js";
import { textFolder } from "./text_samples.js";

test("the oldest photos are used even if all exceed 64 MB, and too many are refused (PHONE-097)", async () => {
  const photos = Array.from({ length: 510 }, (_, n) => ({ label: n < 60 ? "0" : "1" }));
  const prepare = (side) => photoFolder({ shape: [3, side, side], classes: null, classCount: 2 }, photos, async () => ({ width: 1, height: 1, data: [255, 0, 0, 255] }));
  const { files: [x, , y] } = await prepare(224);
  assert.deepEqual([...new Int32Array(y.bytes.slice(-4 * 510).buffer)], photos.map(({ label }) => Number(label)));
  assert.equal(x.chunks.slice(1).reduce((sum, chunk) => sum + (chunk.size ?? chunk.length), 0), 510 * 3 * 224 * 224);
  await assert.rejects(prepare(1024), /at most 127 photos/);
});

const NEXT_BYTE = { shape: [9999], outputShape: [256], tokenizer: { type: "bytes" }, predictsNextToken: true };
const AUTOENCODER = { shape: [2000], classCount: 0, isAutoencoder: true, columns: null, units: null };
const readings = (rows) => readSeries({ name: "s.csv", bytes: Buffer.from(`level\n${Array.from({ length: rows }, (_, n) => Math.sin(n)).join("\n")}`) }, {});

test("every window is used even if all exceed 64 MB (PHONE-097)", async () => {
  const { used, findings } = await textFolder(NEXT_BYTE, [{ text: "zz" }, { text: "a".repeat(2000) }]);
  assert.deepEqual([used, findings], [2000, []]);
  assert.ok(seriesFolder(AUTOENCODER, readings(13_000)).used * 8000 > 64 * 2 ** 20);
});

test("windows that were added before their model arrived are thinned with a notice (PHONE-097)", async () => {
  const { used, findings } = await textFolder(NEXT_BYTE, [{ text: "zz" }, ...Array(100).fill({ text: "a".repeat(101) })]);
  assert.equal(used, 5001);
  assert.match(findings.at(-1).text, /400 MB, so a round uses 1 in 2 windows/);
});

test("samples beyond the model's limit are refused when they are added (PHONE-097)", async () => {
  let model = NEXT_BYTE;
  const library = new MediaLibrary({ set() {}, setMany() {} }, null, () => {}, () => model);
  await library.addTexts([{ text: "a".repeat(10_001) }]);
  await assert.rejects(library.addTexts([{ text: "zz" }]), /at most 10000 windows of text, and this would make 10001/);
  model = { shape: [3, 1024, 1024], classes: null, classCount: 2 };
  await library.addPhotos([{ label: "for another model", url: "" }]);
  await library.addPhotos(Array(127).fill({ label: "0", url: "" }));
  await assert.rejects(library.addPhotos([{ label: "1", url: "" }]), /at most 127 photos/);
  model = AUTOENCODER;
  await assert.rejects(library.setSeries(readings(60_000)), /at most 50000 windows of a series/);
  assert.deepEqual([library.texts.length, library.photos.length, library.series], [1, 128, null]);
});
