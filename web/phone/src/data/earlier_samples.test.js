// Samples of an earlier enrollment are withheld from the next organizer (PHONE-107).
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { Datasets, EARLIER_ENTRY } from "./datasets.js";

const { own } = JSON.parse(readFileSync(new URL("../../../../tests/upgrade/phone/own-5.json", import.meta.url)));
const DRAWING = { pixels: Array(64).fill(1), label: 7 };
const TABLE = { file: "fruit.csv", mount: "train", label: "kind", samples: { x: new Float32Array(1), y: [0], features: 1 } };

async function openDatasets(stored) {
  const store = { get: async (name) => stored[name], set: async (name, value) => void (stored[name] = value) };
  const datasets = new Datasets(store, () => datasets.releaseReplaced());
  await datasets.load({ choice: "draw" });
  return datasets;
}
const recorded = () => ({ drawings: [DRAWING], csv: TABLE, [EARLIER_ENTRY]: own[EARLIER_ENTRY] });

test("earlier samples reach no task until the owner agrees, even after a reload", async () => {
  const stored = recorded();
  const datasets = await openDatasets(stored);
  assert.deepEqual(datasets.storedChoices, own[EARLIER_ENTRY]);
  await datasets.setDrawings([DRAWING, DRAWING]);
  for (const each of [datasets, await openDatasets(stored)]) assert.deepEqual([each.mounts, each.mountNames], [[], []]);
  await datasets.releaseChosen();
  assert.deepEqual((await openDatasets(stored)).mountNames, ["train"]);
  await datasets.choose("csv");
  assert.deepEqual(datasets.mounts, [], "the answer covers one kind of data");
});

test("samples that replace the earlier ones need no answer", async () => {
  const stored = recorded();
  const datasets = await openDatasets(stored);
  await datasets.deleteChosen();
  await datasets.setDrawings([DRAWING]);
  await datasets.setCsv({ ...TABLE });
  assert.deepEqual([datasets.mountNames, stored[EARLIER_ENTRY]], [["train"], []]);
});
