import assert from "node:assert/strict";
import { test } from "node:test";

import { bySlowness, evaluationText, stalenessText, stragglerSummary, verdictText } from "./stragglers.js";

const lane = (proplet, ...bars) => ({ proplet, verdict: null, bars: bars.map(([state, from, to = null]) => ({ state, from, to })) });
const done = (proplet, at) => lane(proplet, ["training", 10, at], ["sent", at, at]);

test("finds the slowest device", () => {
  const over = { from: 10, to: 15, kth: null };
  const summary = stragglerSummary({ ...over, devices: [done("a", 11), done("b", 14), done("c", 12)] });
  assert.deepEqual(summary, { slowest: "b", headline: "b was the slowest", detail: "It took 4.0 s. The fastest, a, took 1.0 s." });
  assert.match(stragglerSummary({ ...over, devices: [done("a", 11), lane("b", ["training", 10])] }).headline, /^b did not respond/);
  assert.match(stragglerSummary({ ...over, to: null, devices: [done("a", 11), lane("b", ["training", 10])] }).headline, /^Waiting for b/);
  const late = { ...over, devices: [done("a", 11), lane("b", ["training", 10, 14], ["late", 14, 14])] };
  assert.match(stragglerSummary(late).detail, /^The round closed without its update, after 5.0 s\. The fastest, a/);
  late.devices[1].verdict = "missing: it is offline, its task is running";
  assert.equal(stragglerSummary(late).headline, "b went offline");
  assert.equal(stragglerSummary({ ...over, devices: [] }).slowest, null);
});

test("a stale update counts from the round that it started in", () => {
  const slow = { ...done("b", 11), rounds_late: 2, bars: [{ state: "training", from: 2, to: 11 }, { state: "sent", from: 11, to: 11 }] };
  const round = { from: 10, to: 15, kth: null, devices: [done("a", 12), slow] };
  assert.deepEqual(bySlowness(round).map(({ proplet }) => proplet), ["b", "a"]);
  assert.equal(stragglerSummary(round).detail, "It took 9.0 s. The fastest, a, took 2.0 s.");
  assert.deepEqual([slow, { ...slow, rounds_late: 1 }, done("a", 12)].map(stalenessText), ["2 rounds late, so it is down-weighted", "1 round late, so it is down-weighted", ""]);
});

test("explains why a device did not contribute", () => {
  assert.deepEqual([null, "accepted", "not_asked", "missing: it is offline, its task is running"].map(verdictText), ["", "", "Not asked", "It was offline, its task was running"]);
  assert.match(verdictText("missing"), /had not arrived/);
});

test("describes a device's evaluation result", () => {
  const describe = (/** @type {Record<string, number>} */ evaluation) => evaluationText({ ...lane("a"), evaluation });
  assert.deepEqual([describe({ loss: 0.5, accuracy: 0.975 }), describe({ dice: 0.25 }), describe({}), evaluationText(lane("a"))], ["Evaluation on this device: 97.5% accuracy", "Evaluation on this device: dice 0.25", "", ""]);
});

test("a device about as fast as the others is not a straggler", () => {
  const summary = stragglerSummary({ from: 10, to: 15, kth: null, devices: [done("a", 11), done("b", 11.1)] });
  assert.deepEqual(summary, { slowest: null, headline: "No stragglers", detail: "The last device finished after 1.1 s." });
});

test("only a recorded failure names a culprit", () => {
  const round = { from: 10, to: 15, kth: null, devices: [lane("a", ["training", 10, 11], ["refused", 11, 11]), done("b", 14)] };
  assert.equal(stragglerSummary(round, [{ headline: "c failed" }]).headline, "c failed");
  assert.deepEqual(stragglerSummary(round), { slowest: null, headline: "Not every device contributed", detail: "b was the fastest: 4.0 s." });
});
