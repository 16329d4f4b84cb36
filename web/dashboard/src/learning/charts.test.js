import assert from "node:assert/strict";
import { test } from "node:test";

import { defaultMetric, insignificantSampleCount, linePath, ticks } from "./axes.js";
import { layOutVersions } from "./version-graph.js";

const curve = (accuracy, loss = []) => ({ rounds: accuracy.map((_, n) => n + 1), metrics: { accuracy, loss } });

test("a regression model plots its loss by default", () => {
  const [regression, classifier] = [curve([null, null], [2, 1]), curve([0.5, null], [2, 1])];
  assert.deepEqual([[], [regression], [classifier], [regression, classifier]].map(defaultMetric), ["accuracy", "loss", "accuracy", "accuracy"]);
});

test("a rollback starts a branch in the version graph", () => {
  const versions = [[0, null], [1, 0], [2, 1], [3, 1], [4, 3]].map(([version, parent]) => ({ version, parent }));
  const nodes = layOutVersions(versions).map(({ version, lane: own, above, past, hasParent }) => [version.version, own, above, past, hasParent]);
  assert.deepEqual(nodes, [
    [4, 0, [], [], true],
    [3, 0, [0], [], true],
    [2, 1, [], [0], true],
    [1, 0, [0, 1], [], true],
    [0, 0, [0], [], false],
  ]);
});

test("an axis covers all values in a few steps, and never exceeds 100% accuracy", () => {
  for (let low = 0; low <= 100; low++) {
    for (let high = low; high <= 100; high++) {
      const steps = ticks(low / 100, high / 100, 5);
      const [first, last] = [steps[0], steps.at(-1)];
      assert.ok(first >= 0 && first <= low / 100 + 1e-9 && last >= high / 100 - 1e-9 && last <= 1 + 1e-9 && first < last && steps.length <= 8, `${low} ${high}: ${steps}`);
    }
  }
  assert.deepEqual(ticks(1, 3, 10, 1), [1, 2, 3]);
});

test("a line skips unevaluated points, and breaks where the lineage does", () => {
  const at = (x, y) => `${x} ${y}`;
  assert.equal(linePath([1, 2, 3, 4, 5], [7, null, 9, 1, 2], [3], at), "M1 7h0L3 9M4 1h0L5 2");
  assert.equal(linePath([1, 2, 3], [7, null, 9], [1], at), "M1 7h0M3 9h0");
});

test("a 5% gap is significant on 6,000 samples, but not on 60", () => {
  const close = (count, ...bests) => insignificantSampleCount(bests.map((best) => ({ metrics: { accuracy: [null, best] }, samples: [null, count] })));
  assert.deepEqual([close(60, 0.883, 0.833), close(6000, 0.883, 0.833), close(60, 0.9, null), close(null, 0.9, 0.9)], [60, null, null, null]);
});
