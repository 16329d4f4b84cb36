// The vectors that `roost data import` also passes (specs/datasets.md, DATASET-050).
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { checkStored, valueRange } from "../data/stored_checks.js";
import { openTable, samplesOf } from "../data/table_import.js";
import { photoFolder } from "./image_samples.js";
import { MediaLibrary } from "./library.js";
import { parseReadings } from "./pasted_readings.js";
import { readSeries } from "./series_import.js";
import { seriesFolder } from "./series_samples.js";

const vectors = JSON.parse(readFileSync(new URL("../../../../specs/vectors/import-checks.json", import.meta.url), "utf8"));
const utf8 = (text) => new TextEncoder().encode(text);

for (const { name, findings, ...stored } of vectors.checks) {
  test(`findings: ${name}`, () => assert.deepEqual(checkStored({ ...stored, imageRanges: stored.images?.map(valueRange) }).map(({ code }) => code), findings));
}

for (const { name, text, classes = null, training, heldOut, warnings } of vectors.series) {
  test(`windows: ${name}`, () => {
    const model = { shape: [2], columns: ["v"], classes, classCount: classes?.length ?? 0, isAutoencoder: !classes };
    const { files: [x, description], used, findings } = seriesFolder(model, { ...readSeries({ name, bytes: utf8(text) }, {}), label: classes ? "y" : "" });
    assert.deepEqual([...new Float32Array(x.chunks[1].slice(-8 * used).buffer)], [...training, ...heldOut].flatMap((first) => [first, first + 1]));
    assert.equal(JSON.parse(new TextDecoder().decode(description.bytes)).held_out, heldOut.length);
    assert.equal(findings.length, warnings);
  });
}

for (const { name, rows, rare, warning } of vectors.tables) {
  test(`table split: ${name}`, () => {
    const lines = Array.from({ length: rows }, (_, n) => `${n % 7},${rare.includes(n) ? "rare" : "usual"}`);
    const { notes } = samplesOf(openTable(utf8(["a,y", ...lines].join("\n"))), "y");
    assert.deepEqual(notes.filter((note) => note.includes("‘rare’")).map((note) => note.includes(warning)), warning ? [true] : []);
  });
}

test("pasted readings are ordered by their year, month and day", () => {
  assert.deepEqual(parseReadings("year,month,day,v\n2026,1,1,7\n2025,12,31,6\n2025,12,30,5", { columns: ["v"] }, { rows: 2, columns: 1 }), [[6], [7]]);
});

test("garbled text and several sources are reported before a model is known", () => {
  const library = new MediaLibrary(null, null, null);
  library.texts = [{ text: "cafÃ©" }];
  library.series = readSeries({ name: "", bytes: utf8(vectors.series[0].text) }, {});
  assert.match(library.review("words").findings[0].text, /garbled/);
  assert.match(library.review("series").findings[0].text, /2 recordings.*entity_id/);
  assert.match(library.review("series").preview, /v: 0, 1, 2/);
});

test("black photos are reported", async () => {
  const folder = await photoFolder({ shape: [8, 8], isAutoencoder: true }, [{}], async () => ({ width: 1, height: 1, data: [3, 3, 3, 255] }));
  assert.equal(folder.findings[0].code, "flat");
});

test("a table's constant columns and zero-padded codes are reported", () => {
  const { notes } = samplesOf(openTable(utf8(`a,b,y\n${"5,01067,0\n5,80331,1\n".repeat(10)}`)), "y");
  assert.match(notes.join(" "), /same value in ‘a’.*01067/);
});

test("pasted readings of several sources are rejected", () => {
  assert.throws(() => parseReadings(vectors.series[0].text, { columns: ["v"] }, { rows: 2, columns: 1 }), /several sources/);
});
