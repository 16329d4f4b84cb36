// Export and import of the phone's local data.
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { InvalidExportError, isSameTable, mergeDrawings, parseExport, serializeExport } from "./export_format.js";
import { Datasets } from "./datasets.js";
import { openTable, samplesOf } from "./table_import.js";

const digest = (bytes) => createHash("sha256").update(bytes).digest("hex");
const seven = { label: 7, pixels: Array.from({ length: 64 }, (_, n) => n % 17) };
const one = { label: 1, pixels: new Array(64).fill(0) };
const table = (text = "a,b,k\n0.1,-2e30,0\n3,1e-40,12\n") => ({
  file: "Früchte 🍎.csv",
  mount: "fruit",
  label: "k",
  samples: samplesOf(openTable(new TextEncoder().encode(text)), "k").samples,
});
const own = { choice: "csv", drawings: [seven, one, seven], csv: table() };
const written = serializeExport(own, digest);

/** Return an export with modified data and a matching digest. */
function forged(change) {
  const copy = JSON.parse(written);
  change(copy.data);
  return JSON.stringify({ ...copy, sha256: digest(new TextEncoder().encode(JSON.stringify(copy.data))) });
}

test("an export round-trips, even with a byte order mark or reformatted JSON (PHONE-049)", () => {
  assert.deepEqual(parseExport(written, digest), own);
  assert.deepEqual(parseExport(`\ufeff${JSON.stringify(JSON.parse(written), null, 4)}\r\n`, digest), own);
  const little = { choice: "draw", drawings: [], csv: null };
  assert.deepEqual(parseExport(serializeExport(little, digest), digest), little);
});

test("a version 1 export, which has no column names, can be imported (PHONE-049)", () => {
  const stored = readFileSync(new URL("../../../../tests/upgrade/phone/copy-1.json", import.meta.url), "utf8");
  const { x, y, features } = own.csv.samples;
  assert.deepEqual(parseExport(stored, digest), { ...own, csv: { ...own.csv, samples: { x, y, features } } });
});

test("a version 2 export with categories, missing values and a regression target can be imported (PHONE-049)", () => {
  const stored = readFileSync(new URL("../../../../tests/upgrade/phone/copy-2.json", import.meta.url), "utf8");
  const mixed = { choice: "csv", drawings: [], csv: table("colour,weight,k\nred,,0.5\ngreen,3,1.5\n") };
  assert.deepEqual(JSON.parse(serializeExport(mixed, digest)), { ...JSON.parse(stored), v: 3 });
  assert.deepEqual(parseExport(stored, digest), mixed);
});

const BAD = [
  ["nothing", "", /not a Roost export/],
  ["a table", "a,b\n1,2\n", /not a Roost export.*use “Table”/],
  ["other JSON", "[1]", /not a Roost export/],
  ["null", "null", /not a Roost export/],
  ["the first half", written.slice(0, written.length / 2), /damaged/],
  ["another digit", written.replace('"label":7', '"label":8'), /damaged/],
  ["no data", '{"roost":"phone data","v":1}', /damaged/],
  ["a newer version", '{"roost":"phone data","v":4}', /newer version of Roost/],
  ["no drawings", forged((data) => delete data.drawings), /damaged/],
  ["a drawing too small", forged((data) => data.drawings[0].pixels.pop()), /damaged/],
  ["a drawing too dark", forged((data) => (data.drawings[0].pixels[0] = 17)), /damaged/],
  ["no digit", forged((data) => (data.drawings[0].label = 10)), /damaged/],
  ["another choice", forged((data) => (data.choice = "all")), /damaged/],
  ["a name with a slash", forged((data) => (data.table.mount = "../x")), /damaged/],
  ["too few numbers", forged((data) => data.table.y.push(1)), /damaged/],
  ["no numbers", forged((data) => Object.assign(data.table, { x: "", y: [] })), /damaged/],
  ["no base64", forged((data) => (data.table.x = "????")), /damaged/],
  ["too few columns", forged((data) => data.table.columns.pop()), /damaged/],
  ["a column without a name", forged((data) => delete data.table.columns[0].name), /damaged/],
  ["words that are none", forged((data) => Object.assign(data.table.columns[0], { kind: "words", words: [1] })), /damaged/],
  ["no output", forged((data) => delete data.table.output), /damaged/],
  ["a label of no class", forged((data) => (data.table.y[0] = 5)), /damaged/],
  ["infinity", forged((data) => (data.table.x = `AACAfw==${data.table.x.slice(8)}`)), /damaged/],
  ["no list of labels", forged((data) => (data.table.y = 3)), /damaged/],
  ["no names", forged((data) => delete data.table.file), /damaged/],
];
for (const [what, text, why] of BAD) {
  test(`an invalid export is rejected: ${what} (PHONE-049)`, () => {
    assert.throws(() => parseExport(text, digest), (error) => error instanceof InvalidExportError && why.test(error.message));
  });
}

test("an export preserves timestamps one second apart", () => {
  const times = table("t,k\n2026-03-14 10:00:00,0\n2026-03-14 10:00:01,1\n");
  assert.ok(times.samples.x instanceof Float64Array);
  const text = serializeExport({ ...own, csv: times }, digest);
  assert.deepEqual(parseExport(text, digest).csv.samples, times.samples);
  assert.equal(atob(JSON.parse(text).data.table.x).length, 2 * 4);
});

test("repeated imports do not duplicate drawings", () => {
  assert.deepEqual(mergeDrawings([seven], [seven, seven, one]), [seven, seven, one]);
  assert.deepEqual(mergeDrawings([one, seven, seven], [seven, seven, one]), [one, seven, seven]);
  assert.deepEqual(mergeDrawings([], []), []);
});

test("tables are compared by name and content", () => {
  assert.ok(isSameTable(table(), table()));
  assert.ok(!isSameTable(table(), { ...table(), file: "other.csv" }));
  assert.ok(!isSameTable(table(), table("a,b,k\n0.1,-2e30,0\n3,1,12\n")));
  assert.ok(!isSameTable(table(), table("a,b,k\n0.1,-2e30,0\n")));
});

test("an import into an empty phone restores and stores everything", async () => {
  const stored = new Map();
  const store = { get: async (name) => stored.get(name), set: async (name, value) => void stored.set(name, value) };
  const datasets = new Datasets(store, () => {});
  await datasets.add(parseExport(written, digest));
  const again = new Datasets(store, () => {});
  await again.load();
  assert.deepEqual(again.localData, own);
  await again.choose("draw");
  await again.add({ choice: "csv", drawings: [one, one], csv: null });
  assert.deepEqual(again.localData, { choice: "draw", drawings: [...own.drawings, one], csv: own.csv });
});
