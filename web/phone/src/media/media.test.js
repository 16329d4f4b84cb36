// Preparation of photos, text and series for a graph model, and predictions (specs/datasets.md).
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { parseExport, serializeExport } from "../data/export_format.js";
import { privacyText } from "../ui/history_text.js";
import { imageLayout, imageSample, photoFolder } from "./image_samples.js";
import { MAX_PHOTOS, MAX_TEXT_CHARS, MediaLibrary } from "./library.js";
import { UnsuitableDataError, readModelInput } from "./model_input.js";
import { describePrediction, predictPhoto, predictReadings, predictText } from "./prediction.js";
import { readPrepared, readSeries } from "./series_import.js";
import { seriesFolder } from "./series_samples.js";
import { sortRows } from "./series_times.js";
import { textFolder } from "./text_samples.js";
import { textEncoder, tokenizerDigest } from "./tokenizer.js";

const utf8 = (text) => new TextEncoder().encode(text);
const readJson = (path) => readFileSync(new URL(`../../../../${path}`, import.meta.url), "utf8");
const PREPROCESSING = JSON.parse(readJson("specs/vectors/preprocessing.json"));
const WORDS = { type: "vocabulary", words: ["a", "b", "c", "d"] };

/** Return the header of a graph model's file. */
function modelFile(shape, outputShape, input, loss = "cross_entropy") {
  const graph = JSON.stringify({ input: input.tokenizer ? "token" : "float", loss, nodes: [{ op: "input", shape: [[0, 1], ...shape] }] });
  const metadata = { architecture: "graph", graph, input: JSON.stringify({ v: 1, ...input }), output_shape: JSON.stringify(outputShape) };
  const header = utf8(JSON.stringify({ __metadata__: metadata }));
  return Uint8Array.from([...new Uint8Array(BigUint64Array.of(BigInt(header.length)).buffer), ...header]);
}
const model = (...args) => readModelInput(modelFile(...args));

/** Decode a folder's arrays and description. */
function contents({ files }) {
  const decode = ({ name, chunks, bytes = new Uint8Array(Buffer.concat(chunks)) }) => {
    if (name === "dataset.json") return JSON.parse(new TextDecoder().decode(bytes));
    const start = bytes.indexOf(10, 10) + 1;
    const type = /'descr': '.(..)'/.exec(new TextDecoder("latin1").decode(bytes.subarray(0, start)))[1];
    return [...new { u1: Uint8Array, i4: Int32Array, f4: Float32Array }[type](bytes.slice(start).buffer)];
  };
  return Object.fromEntries(files.map((file) => [file.name.split(".")[0], decode(file)]));
}

const image = (width, pixels) => ({ width, height: pixels.length / width, data: pixels.flatMap((rgb) => [...rgb, 255]) });
const [RED, GREEN, BLUE] = [[255, 0, 0], [0, 255, 0], [0, 0, 255]];
const series = (text) => readSeries({ name: "s.csv", bytes: utf8(text) }, {});

test("tokens and digests equal Python's (DATASET-020 to DATASET-024)", () => {
  const { cases } = JSON.parse(readJson("specs/vectors/tokenizers.json"));
  assert.ok(cases.length > 0);
  for (const { tokenizer, digest, text, tokens } of cases) {
    assert.deepEqual([textEncoder(tokenizer)(text), tokenizerDigest(tokenizer)], [tokens, digest], JSON.stringify(text));
  }
});

test("a model of a newer version is not read (DATASET-001)", () => {
  assert.equal(model([4], [2], { v: 2 }), null);
  assert.equal(readModelInput(utf8('{"w":[0],"b":0}')), null);
});

test("an image is cropped to its center and arranged as the model's shape (DATASET-010 to DATASET-012)", () => {
  const wide = image(4, [BLUE, RED, GREEN, BLUE, BLUE, RED, GREEN, BLUE]);
  const sample = (shape) => [...imageSample(wide, imageLayout(shape))];
  assert.deepEqual(sample([3, 2, 2]), [255, 0, 255, 0, 0, 255, 0, 255, 0, 0, 0, 0]);
  assert.deepEqual(sample([2, 2, 3]), [RED, GREEN, RED, GREEN].flat());
  assert.deepEqual(sample([4]), [76, 150, 76, 150]);
  const stripes = image(16, Array.from({ length: 256 }, (_, n) => (n % 2 ? [255, 255, 255] : [0, 0, 0])));
  assert.ok(imageSample(stripes, imageLayout([2, 2])).every((value) => Math.abs(value - 128) < 8), "antialiased");
  assert.equal(imageLayout([5]), null);
});

test("photos get the model's class by name, and an error never quotes their labels (PHONE-063)", async () => {
  const pets = model([1, 1, 1], [3], { kind: "image", classes: ["cat", "dog", "fox"] });
  const prepare = (target, ...labels) => photoFolder(target, labels.map((label) => ({ label })), async () => image(1, [RED]));
  const { y, dataset } = contents(await prepare(pets, "fox", "Grandma", "Dog"));
  assert.deepEqual([y, dataset.classes], [[2, 1], pets.classes]);
  await assert.rejects(prepare(pets, "Grandma"), (error) => error instanceof UnsuitableDataError && /cat, dog, fox$/.test(error.message) && !/Grandma/.test(error.message));
  assert.deepEqual(contents(await prepare({ ...pets, classes: null }, "2", "3", "cat")).y, [2]);
});

test("a model with a pixel range is refused for training and prediction (DATASET-015)", async () => {
  const scans = model([1, 1, 1], [2], { kind: "image:0,4095", pixel_range: [0, 4095] });
  await assert.rejects(photoFolder(scans, [{ label: "0" }], async () => image(1, [RED])), /pixel range/);
  await assert.rejects(predictPhoto(scans, image(1, [RED]), async () => [{}]), /pixel range/);
});

test("each token but a text's first is a target once (DATASET-025, DATASET-026)", async () => {
  const texts = [{ label: "no", text: "a b c d" }, { label: "yes", text: "d" }];
  const prepare = async (outputShape, more) => contents(await textFolder(model([2], outputShape, { tokenizer: WORDS, ...more }), texts));
  assert.deepEqual((await prepare([2, 6])).x, [2, 3, 4, 4, 5, 0]);
  assert.deepEqual((await prepare([6])).x, [0, 2, 3, 2, 3, 4, 3, 4, 5]);
  const { x, y } = await prepare([2], { classes: ["yes", "no"] });
  assert.deepEqual([x, y], [[2, 3, 0, 5], [1, 0]]);
});

test("windows avoid gaps, repeated times and missing values, and the tail is held out (DATASET-030 to DATASET-033)", () => {
  const rows = [[2, 2], [1, 1], [3, 3], [4, ""], [5, 5], [6, 6], [9, 9], [10, 10], [11, 11], [11, 11], [12, 12], [13, 13], [14, 14]];
  const data = series(`when,v\n${rows.map(([day, value]) => `2026-01-${day},${value}`).join("\n")}`);
  const { x, y, dataset } = contents(seriesFolder(model([1], [1], { kind: "series", columns: ["v"], targets: ["v"], mean: [1], scale: [0.5] }, "mse"), data));
  assert.deepEqual([x, y, dataset.held_out], [[0, 2, 8, 16, 24], [2, 4, 10, 18, 26], 1]);
  assert.throws(() => seriesFolder(model([2], [2], { columns: ["w"] }, "mse"), data), /no numeric column 'w'/);
  assert.throws(() => seriesFolder(model([4], [4], { columns: ["v"] }, "mse"), data), /two windows of 4/);
});

test("columns are found by name, and a window gets its most frequent label (DATASET-030, DATASET-031)", () => {
  const data = { ...series("b,a,ok\n10,1,yes\n20,2,yes\n30,3,no\n40,4,no\n50,5,no\n60,6,yes"), label: "ok" };
  const { x, y } = contents(seriesFolder(model([2, 3], [2], { columns: ["a", "b"], classes: ["yes", "no"] }), data));
  assert.deepEqual([x, y], [[1, 2, 3, 10, 20, 30, 4, 5, 6, 40, 50, 60], [0, 1]]);
});

test("prepared files must be complete", async () => {
  const { files } = await textFolder(model([2], [2], { tokenizer: WORDS, classes: ["x", "y"] }), [{ label: "x", text: "a" }]);
  assert.equal(readPrepared(files).samples, 1);
  for (const { name } of files) assert.throws(() => readPrepared(files.filter((file) => file.name !== name)), new RegExp(`${name} is missing`));
});

test("next words are named by the vocabulary, by the phone's texts, or byte by byte (PHONE-064)", async () => {
  const names = async (tokenizer, size, text, predict) => (await predictText(model([4], [4, size], { tokenizer }), text, ["good night"], predict)).map((word) => word.text);
  const always = (...top) => async () => [{ top, probabilities: top.map(() => 0.2) }];
  assert.deepEqual(await names(WORDS, 6, "a", always(1, 4, 0, 2)), ["c", "a"]);
  const hash = { type: "hash", size: 1000 };
  assert.deepEqual(await names(hash, 1000, "good", always(...textEncoder(hash)("moon night"))), ["night"]);
  const spell = async ({ values }) => [{ top: [utf8("cat ")[utf8("cat").indexOf(values.at(-1)) + 1]], probabilities: [1] }];
  assert.deepEqual(await names({ type: "bytes" }, 256, "the c", spell), ["cat"]);
});

test("a truncated prompt is reported as in Python (DATASET-064)", async () => {
  const notes = async (tokenizer, size, text) => (await predictText(model([4], [4, size], { tokenizer }), text, [], async (batch) => Array(batch.values.length).fill({ top: [4], probabilities: [1] })))[0].notes;
  assert.equal(await notes(WORDS, 6, "a b c a"), undefined);
  assert.deepEqual(await notes(WORDS, 6, "a b c a b"), ["the text was truncated to its last 4 tokens"]);
  assert.deepEqual(await notes({ type: "bytes" }, 256, "the c"), ["the text was truncated to its last 4 tokens"]);
});

test("readings are scaled like training windows, and forecasts are scaled back (PHONE-064)", async () => {
  const forecaster = model([2, 2], [1], { columns: ["a", "b"], targets: ["b"], mean: [0, 10], scale: [1, 2] }, "mse");
  const last = async ({ values }) => [{ values: [values[3] + 1] }];
  assert.equal((await predictReadings(forecaster, "9 9\n1, 12\n2, 14\n", last))[0].text, "Forecast of b: 16");
  await assert.rejects(predictReadings(forecaster, "1 2", last), /needs 2 rows/);
  await assert.rejects(predictReadings(forecaster, "1,5 2\n1 2", last), /needs 2 numbers, but one has 3/);
  assert.equal(describePrediction(model([2], [1], { classes: ["no", "yes"] }, "bce"), { values: [0.2] })[0].text, "no");
});

/** Return a library on an in-memory store. */
async function openLibrary(stored) {
  const setMany = async (entries) => entries.forEach(([name, value]) => (value === undefined ? stored.delete(name) : stored.set(name, value)));
  const list = async (prefix) => [...stored].filter(([name]) => name.startsWith(prefix)).map(([, value]) => value);
  const library = new MediaLibrary({ get: async (name) => stored.get(name), set: (...entry) => setMany([entry]), setMany, list }, null, () => {});
  await library.load();
  return library;
}

test("a deleted text is neither stored nor trained on, and the library is bounded (PHONE-063)", async () => {
  const stored = new Map();
  const library = await openLibrary(stored);
  const samples = async () => contents({ files: await library.files("words", modelFile([1], [6], { tokenizer: WORDS })) }).x;
  await library.addTexts([{ label: "", text: "a b" }]);
  assert.deepEqual(await samples(), [2, 3]);
  await library.addTexts([{ label: "", text: "c d" }]);
  assert.deepEqual(await samples(), [2, 3, 4, 5]);
  await library.delete([library.texts[0]]);
  assert.deepEqual([await samples(), [...stored.keys()]], [[4, 5], ["text 2"]]);
  await assert.rejects(library.addTexts([{ label: "", text: "x".repeat(MAX_TEXT_CHARS) }]), /at most/);
  await assert.rejects(library.addPhotos(new Array(MAX_PHOTOS + 1).fill({ label: "", url: "" })), /at most/);
  assert.equal(stored.size, 1);
});

test("recorded storage and a version 3 export can be read (PHONE-049)", async () => {
  const digest = (bytes) => createHash("sha256").update(bytes).digest("hex");
  const library = await openLibrary(new Map(Object.entries(JSON.parse(readJson("tests/upgrade/phone/own-2.json")))));
  const recorded = readJson("tests/upgrade/phone/copy-3.json").trim();
  const local = { choice: "photos", drawings: [], csv: null, media: library.exported };
  assert.equal(serializeExport(local, digest), recorded);
  await library.merge(parseExport(recorded, digest).media);
  assert.deepEqual([library.photos.length, library.texts.length, library.mount, library.series.time], [1, 1, "garden", "t"]);
  const remote = { ...local, media: { photos: [{ label: "x", url: "/icon.svg" }], texts: [] } };
  assert.throws(() => parseExport(serializeExport(remote, digest), digest), /damaged/);
});

test("rows are sorted by the time column that `roost data import` would choose (DATASET-032)", () => {
  const order = (text, columns = ["heat"]) => sortRows(series(text), { columns }).order;
  for (const name of ["timestamp", "unix_time", "Time (s)"]) {
    assert.deepEqual(order(`${name},heat\n30,1.5\n20,2.5\n10,3.5\n`), [2, 1, 0], name);
  }
  assert.deepEqual(order("at,heat\n10:02,1.5\n10:00,2.5\n10:01,3.5\n"), [1, 2, 0]);
  assert.deepEqual(order("day,at,heat\n2026-03-02,00:01,1.5\n2026-03-02,00:00,2.5\n2026-03-01,23:59,3.5\n"), [2, 1, 0]);
  assert.deepEqual(order("at,heat\n23:59,1.5\n00:00,2.5\n00:01,3.5\n"), [0, 1, 2]);
  assert.deepEqual(order("when,alarm,heat\n2026-03-01 10:00,09:00,1.5\n2026-03-01 10:01,07:00,2.5\n"), [0, 1]);
  assert.deepEqual(order("T,heat\n30,1.5\n20,2.5\n25,3.5\n"), [0, 1, 2]);
  assert.deepEqual(order("seconds,heat\n30,1.5\n20,2.5\n25,3.5\n", ["seconds", "heat"]), [0, 1, 2]);
});

test("recorded prepared files and history can be read (PHONE-049)", async () => {
  const { own, history } = JSON.parse(readJson("tests/upgrade/phone/own-3.json"), (_, value) => (value?.base64 ? Uint8Array.from(Buffer.from(value.base64, "base64")) : value));
  const library = await openLibrary(new Map(Object.entries(own)));
  const files = await library.files("series", undefined);
  assert.deepEqual(readPrepared(files), own.series);
  assert.deepEqual(contents({ files }).x, [0, 1, 2, 3, 4, 5, 6, 7]);
  assert.match(privacyText(history), /^The last round requested differential privacy/);
  assert.equal(privacyText(history.slice(1)), "");
});

const greenhouse = (more = {}) => model([2, 2], [2, 2], { kind: "series", columns: ["temp", "co2"], ...more }, "mse");

/** Return the values that a pasted text gives to a model of two rows of temp and co2. */
async function pasted(text, more) {
  let input;
  await predictReadings(greenhouse(more), text, async ({ values }) => [{ anomaly_score: (input = [...values]).length }]);
  return input;
}

for (const [name, text] of Object.entries({
  "a reordered header": "co2,temp\n900,1\n1100,20.5\n1200,21.5\n",
  "a header in another case": "CO2 Temp\n1100 20.5\n1200 21.5",
  "unused columns": "note,co2,id,temp\nok,1100,A1,20.5\n,1200,A2,21.5",
  "times, newest first": '\ufeffTime,Temp,CO2\r\n2026-02-03T03:00:00Z,21.5,"1,200"\r\n2026-02-03T02:00:00Z,20.5,"1,100"\r\n2026-02-03T01:00:00Z,1,900',
  "semicolons and decimal commas": "20,5;1100\n21,5;1200",
  "tabs and decimal commas": "20,5\t1.100\r\n21,5\t1.200\r\n",
  "tabs, a header and units": "time\tco2\ttemp\n\tppm\t°C\n10:00\t1100\t20,5\n10:01\t1200\t21,5",
})) {
  test(`pasted readings may have ${name} (DATASET-036)`, async () => assert.deepEqual(await pasted(text, { units: ["°C", ""] }), [20.5, 1100, 21.5, 1200]));
}

for (const [text, message] of [
  ["heat,co2\n1,2\n3,4", /no numeric column 'temp'/],
  ["temp,co2\n°F,ppm\n1,2\n3,4", /'temp' in another unit, but the model takes it in °C/],
  ["temp,co2\n1,2", /needs 2 rows/],
  ["temp,co2\n1,2\n3,4\n5,", /missing values/],
  ["time,temp,co2\n1,1,2\n2,1,2\n3,1,2\n9,1,2", /without gaps/],
  ["time,temp,co2\n1,1,2\n2,1,2\n,1,2", /has no time/],
  ["2026-01-05 00:00,1,2\n2026-01-05 01:00,3,4", /add a header/],
  ["1,x\n1,2\n3,4", /‘x’ is not a number/],
  ["1,,2\n3,,4", /one has 3/],
  ["1,100\t2\n1,200\t4", /Which number does 1,100 mean/],
]) {
  test(`pasted readings are rejected: ${message.source} (DATASET-036)`, () => assert.rejects(pasted(text, { units: ["°C", ""] }), message));
}

const table = (header, count, row) => series([header, ...Array.from({ length: count }, (_, n) => row(n))].join("\n"));

test("columns are found in any case, and keep the model's names (DATASET-030)", () => {
  const { x, dataset } = contents(seriesFolder(greenhouse(), table("CO2,Temp", 20, (n) => `${100 + n},${n}`)));
  assert.deepEqual([x.slice(0, 4), dataset.columns], [[0, 100, 1, 101], ["temp", "co2"]]);
  assert.throws(() => seriesFolder(greenhouse(), table("co2,Temp,TEMP", 20, (n) => `${n},${n},${n}`)), /several columns named 'temp'/);
  assert.deepEqual(sortRows(series("Seconds,heat\n30,1.5\n20,2.5\n"), { columns: ["seconds", "heat"] }).order, [0, 1]);
});

test("UTC offsets are applied, and the hour that local time repeats is skipped (DATASET-034)", () => {
  // Clocks go back an hour at row 12, as in tests/datasets/test_series.py.
  const hours = (n) => (n < 12 ? 2 : 1);
  const local = (n) => new Date(Date.UTC(2026, 9, 24, 23 + hours(n), 10 * n, n)).toISOString().slice(0, 19);
  const order = (header, time) => sortRows(table(`${header},a`, 30, (n) => `${time(n)},${n}`), { columns: ["a"] }).order;
  const all = [...Array(30).keys()];
  assert.deepEqual(order("when", (n) => `${local(n)}+0${hours(n)}:00`), all);
  assert.deepEqual(order("when", (n) => `${local(n)} -0${5 - hours(n)}30`), all);
  const kept = all.filter((n) => n < 7 || n > 16);
  assert.deepEqual(order("when", local), kept);
  assert.deepEqual(order("day,at", (n) => local(n).replace("T", ",")), kept);
  assert.equal(order("when", (n) => local(29 - n)).length, 30);
});

test("a column in another unit is rejected without quoting it (DATASET-035)", () => {
  const folder = (unit) => seriesFolder(greenhouse({ units: ["°C", ""] }), table(`temp,co2\n${unit},ppm`, 20, (n) => `${n},${n}`));
  for (const unit of ["°C", "", "-", "—"]) folder(unit);
  assert.throws(() => folder("°F"), (error) => error instanceof UnsuitableDataError && /takes it in °C/.test(error.message) && !error.message.includes("°F"));
});

test("photos are resized as the model specifies, within one level of Pillow (DATASET-004, DATASET-017)", async () => {
  for (const { width, height, rgb, shape, resize, sample } of PREPROCESSING.images) {
    const pixels = image(width, Array.from({ length: width * height }, (_, n) => rgb.slice(3 * n, 3 * n + 3)));
    const spec = model(shape, [2], { kind: "image:0123abcd", resize });
    const { x, dataset } = contents(await photoFolder(spec, [{ label: "0" }], async () => pixels));
    assert.deepEqual([dataset.kind, sample.filter((level, n) => !(Math.abs(level - x[n]) <= 1))], ["image:0123abcd", []]);
    await predictPhoto(spec, pixels, async ({ values }) => (assert.deepEqual([...values], x), [{ top: [] }]));
    assert.equal(model(shape, [2], { resize: { ...resize, filter: "lanczos" } }), null);
    assert.throws(() => imageSample(pixels, imageLayout([3, 384, 384]), resize), /smaller --shape/);
  }
});

test("a series is cut with the model's stride (DATASET-029)", () => {
  for (const { rows, missing, window, stride, starts, held_out: heldOut } of PREPROCESSING.series) {
    const lines = Array.from({ length: rows }, (_, row) => `${missing.includes(row) ? "" : row + 0.5},1.5`);
    const spec = model([window], [window], { kind: "series:0123abcd", columns: ["v"], stride }, "mse");
    const { x, dataset } = contents(seriesFolder(spec, series(`v,w\n${lines.join("\n")}`)));
    assert.deepEqual([x.filter((_, n) => n % window === 0).map(Math.floor), dataset.held_out, dataset.kind], [starts, heldOut, "series:0123abcd"]);
  }
});
