// The datasets that guests read: drawings, tables and .npy files.
import assert from "node:assert/strict";
import { test } from "node:test";

import { rasterise, samplesOf } from "./digits.js";
import { schemaFiles, arrayFiles } from "./npy.js";
import { Datasets } from "./datasets.js";
import { openTable, samplesOf as samplesOfTable } from "./table_import.js";

const line = (...points) => points.map(([x, y]) => ({ x, y }));
const row = (pixels, n) => pixels.slice(n * 8, n * 8 + 8);
const read = (file, label, answers) => samplesOfTable(openTable(new TextEncoder().encode(file)), label, answers).samples;
const text = (bytes) => Buffer.from(bytes).toString("latin1"); // TextDecoder's latin1 is windows-1252

test("an .npy file has the same layout as numpy.save produces", () => {
  const [x, y] = arrayFiles({ x: new Float32Array([0.5, -1, 2, 3]), y: [7, 1], features: 2 });
  assert.deepEqual([x.name, y.name], ["x.npy", "y.npy"]);
  for (const [file, items] of [[x, 16], [y, 16]]) {
    assert.equal(text(file.bytes.slice(0, 8)), "\x93NUMPY\x01\x00");
    const length = file.bytes[8] + 256 * file.bytes[9];
    assert.equal((10 + length) % 64, 0);
    assert.equal(file.bytes.length, 10 + length + items);
    assert.equal(file.bytes[10 + length - 1], 10);
  }
  assert.match(text(x.bytes), /\{'descr': '<f4', 'fortran_order': False, 'shape': \(2, 2\), \}/);
  assert.match(text(y.bytes), /\{'descr': '<i8', 'fortran_order': False, 'shape': \(2,\), \}/);
  assert.deepEqual([...x.bytes.slice(-16, -12)], [0, 0, 0, 0x3f]);
  assert.deepEqual([...y.bytes.slice(-16)], [7, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0]);
});

test("a drawing fills the grid, preserves its aspect ratio and has values from 0 to 16", () => {
  const one = rasterise([line([0.5, 0.1], [0.5, 0.3])]);
  assert.equal(one.length, 64);
  assert.ok(Math.min(...one) === 0 && Math.max(...one) <= 16);
  for (let y = 0; y < 8; y++) {
    const [left, middle] = [row(one, y).slice(0, 3), row(one, y).slice(3, 5)];
    assert.deepEqual(left, [0, 0, 0], "a thin stroke stays thin");
    assert.ok(middle[0] > 0 && middle[0] === middle[1], "and in the middle");
  }
  const far = rasterise([line([0.1, 0.6], [0.1, 0.9])]);
  assert.deepEqual(far, one, "where and how large it was drawn does not matter");
});

test("a wide drawing is as wide as the square", () => {
  const dash = rasterise([line([0.1, 0.5], [0.9, 0.5])]);
  assert.ok(row(dash, 4).every((value) => value > 0));
  assert.deepEqual(row(dash, 1), new Array(8).fill(0));
});

test("strokes are not joined, and a tap is a dot", () => {
  const rails = rasterise([line([0, 0], [0, 1]), line([1, 0], [1, 1])]);
  assert.deepEqual(row(rails, 4).slice(2, 6), [0, 0, 0, 0]);
  const dot = rasterise([line([0.3, 0.3])]);
  assert.ok(dot[27] > 0 && dot[0] === 0);
});

test("drawings become samples from 0 to 1", () => {
  const pixels = new Array(64).fill(0);
  pixels[3] = 16;
  pixels[4] = 4;
  const { x, y, features } = samplesOf([{ pixels, label: 9 }]);
  assert.deepEqual([x[3], x[4], x.length, y, features], [1, 0.25, 64, [9], 64]);
});

test("guests read the selected dataset, and the others stay stored", async () => {
  const stored = new Map();
  const store = { get: async (name) => stored.get(name), set: async (name, value) => void stored.set(name, value) };
  let changes = 0;
  const datasets = new Datasets(store, () => changes++);
  await datasets.load();
  assert.deepEqual([datasets.mountNames, datasets.mounts], [[], []], "nothing is offered unless it is chosen");
  await datasets.choose("demo");
  assert.equal(datasets.chosen.samples.y.length, 160, "the demo has 160");
  assert.deepEqual([...new Set(datasets.chosen.samples.y)].sort(), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
  assert.deepEqual(datasets.mountNames, ["train"]);
  await datasets.choose("draw");
  assert.deepEqual([datasets.chosen, datasets.mountNames, datasets.mounts], [null, [], []], "nothing is drawn yet");
  await datasets.setDrawings([{ pixels: new Array(64).fill(1), label: 3 }]);
  assert.deepEqual(datasets.chosen.samples.y, [3]);
  await datasets.setCsv({ file: "f.csv", mount: "fruit", label: "k", samples: read("a,k\n1,0", "k") });
  await datasets.choose("csv");
  assert.deepEqual(datasets.mounts.map(({ name }) => name), ["fruit"]);
  assert.deepEqual(datasets.mounts[0].files.map(({ name }) => name), ["x.npy", "y.npy", "table.json"]);
  assert.equal(changes, 5);
  const again = new Datasets(store, () => {});
  await again.load();
  assert.deepEqual([again.choice, again.drawings.length, again.mountNames], ["csv", 1, ["fruit"]]);
});

test("distinct values stay distinct in features and regression targets", () => {
  const rows = [0, 3, 5].map((wh, n) => `2026-03-14 10:00:0${n},${184320000 + wh}\n`).join("");
  for (const label of ["wh", "t"]) {
    const samples = read(`t,wh\n${rows}`, label, { predict: "number" });
    for (const { bytes } of arrayFiles(samples)) {
      const text = new TextDecoder("latin1").decode(bytes);
      assert.match(text, /'<f8'/);
      const numbers = new Float64Array(bytes.slice(text.indexOf("\n") + 1).buffer);
      assert.equal(new Set(numbers).size, 3);
    }
    const [{ bytes }] = schemaFiles(samples, label);
    const { inputs, output } = JSON.parse(new TextDecoder().decode(bytes));
    assert.ok([inputs[0], output].every(({ spread }) => spread > 0));
  }
});

test("table.json has the column names and scaling statistics", () => {
  const [file] = schemaFiles(read("weight,kind,größe\n1,3,0.5\n2,1,0.25\n", "kind"), "kind");
  const numbers = { kind: "number", count: 2, missing: 0 };
  assert.deepEqual(JSON.parse(new TextDecoder().decode(file.bytes)), {
    v: 1,
    rows: 2,
    inputs: [
      { name: "weight", sum: 3, squares: 5, ...numbers },
      { name: "größe", sum: 0.75, squares: 0.3125, ...numbers },
    ],
    output: { name: "kind", kind: "classes", classes: ["1", "3"], numbers: [1, 3] },
  });
  assert.deepEqual(schemaFiles({ x: new Float32Array(1), y: [0], features: 1 }, ""), [], "drawings have no names");
  const stored = { x: new Float32Array([1, 2]), y: [3, 1], features: 1, names: ["weight"] };
  const old = JSON.parse(new TextDecoder().decode(schemaFiles(stored, "kind")[0].bytes));
  assert.deepEqual(old.output, { name: "kind", kind: "classes", classes: ["1", "3"], numbers: [1, 3] });
  assert.deepEqual(old.inputs, [{ name: "weight", sum: 3, squares: 5, ...numbers }], "a table stored by an older page");
});
