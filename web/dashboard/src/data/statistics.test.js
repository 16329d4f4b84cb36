import assert from "node:assert/strict";
import { test } from "node:test";

import { binLabel, countText, formatLocation, formatSpread, formatValue, layOutBins } from "./statistics.js";

/** @param {number | null} low @param {number | null} high @param {number | null} count */
const bin = (low, high, count) => ({ low, high, count, percent: null, merged: false });

test("a bar's area is proportional to its count", () => {
  const { bars, edges, open } = layOutBins([bin(null, 0, 7), bin(0, 10, 0), bin(10, 20, 8), bin(20, 50, 12), bin(50, 60, 0)]);
  assert.deepEqual(bars.map(({ x, width, height }) => [x, width, height]), [[0, 25, 100], [25, 75, 50]]);
  assert.deepEqual(edges, [10, 30, 50]);
  assert.deepEqual(open.map((outside) => binLabel(outside, "number")), ["below 0"]);
});

test("a withheld count is neither drawn nor shown as zero", () => {
  assert.deepEqual(layOutBins([bin(null, null, null)]).bars, []);
  assert.deepEqual(layOutBins([bin(0, 1, 0), bin(1, 2, 0)]).bars, []);
  assert.deepEqual([countText(bin(0, 1, null)), countText({ count: 0, percent: 0 })], ["withheld (*)", "0 (0.0%)"]);
});

test("values are formatted by their column's kind", () => {
  assert.deepEqual([formatValue(20_454, "date"), formatValue(20_454.5, "date"), formatValue(6.5, "time")], ["2026-01-01", "2026-01-01 12:00", "06:30"]);
  assert.deepEqual([formatValue(1_767_225_612.4), formatValue(54.43662), formatValue(null)], ["1,767,225,612", "54.437", "–"]);
  assert.deepEqual([1, 30].map((std) => formatLocation(20_454.25, { kind: "date", std })), ["2026-01-01 06:00", "2026-01-01"]);
  assert.deepEqual([formatSpread(3.14159, "date"), formatSpread(null, "date")], ["3.14 days", "–"]);
});

test("a merged bin is a frame without a height of its own", () => {
  const { bars } = layOutBins([bin(0, 10, 80), bin(10, 20, 40), { ...bin(20, 50, 6), merged: true }]);
  assert.deepEqual(bars.map(({ height }) => height), [100, 50, 100]);
});
