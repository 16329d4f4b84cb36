import assert from "node:assert/strict";
import { test } from "node:test";

import { epsilonText, fleetSummaryText, formatAgo, formatBytes, formatClockTime, formatDuration, formatNumber, formatPercent, formatTicks, imageName, placementText, roundName, schedulePlacementText, taskName, versionName, trafficText } from "./format.js";
import { parseRoute, routeUrl } from "./route.js";

test("formats numbers and names", () => {
  assert.deepEqual([0.04, 9.9, 61, 200, 7300, 400_000].map(formatDuration), ["0.04 s", "9.9 s", "61 s", "3 min", "2 h", "5 days"]);
  assert.deepEqual([formatAgo(100, 98), formatAgo(100, 107), formatAgo(0, 600)], ["just now", "10 s ago", "10 min ago"]);
  assert.deepEqual([0, 999, 407_000, 1_500_000].map(formatBytes), ["0 bytes", "999 bytes", "407 KB", "1.5 MB"]);
  assert.deepEqual([0.5, 0.000_02, 123.4, 1200].map((value) => formatNumber(value)), ["0.5", "2.0e-5", "123", "1,200"]);
  assert.deepEqual([roundName("digits-1:0012"), roundName("r-1")], ["round 12 of digits-1", "round r-1"]);
  assert.equal(roundName("digits-1:0012.evaluation"), "evaluation round 12 of digits-1");
  assert.equal(versionName("fl/models/digits_v3"), "digits v3");
  const tasks = ["digits-1:0012:attic", "backup:20260106T0200Z", "t-1", "t-0106-020000-09af"];
  const names = ["Round 12 of digits-1", "backup, 2026-01-06 02:00 UTC", "t-1", "program:disk"];
  assert.deepEqual(tasks.map((id) => taskName({ task_id: id, image: "program:disk" })), names);
});

test("axis labels are distinct", () => {
  assert.deepEqual(formatTicks([0.2, 0.4, 0.6], "accuracy"), ["20%", "40%", "60%"]);
  assert.deepEqual(formatTicks([0.98, 0.9805, 0.981], "accuracy"), ["98.00%", "98.05%", "98.10%"]);
  assert.deepEqual(formatTicks([0.9, 0.925, 0.95], "accuracy"), ["90.0%", "92.5%", "95.0%"]);
  assert.deepEqual(formatTicks([1.2345, 1.235, 1.2355], "loss"), ["1.2345", "1.2350", "1.2355"]);
  assert.deepEqual(formatTicks([0, 2000], "loss"), ["0", "2,000"]);
  assert.deepEqual([formatTicks([0.25], "loss"), formatTicks([], "loss")], [["0.25"], []]);
});

test("the fleet summary counts offline devices", () => {
  assert.equal(fleetSummaryText({ proplets_online: 3, proplets: 3 }), "No problems.");
  assert.equal(fleetSummaryText({ proplets_online: 2, proplets: 3 }), "1 device is offline.");
  assert.equal(fleetSummaryText({ proplets_online: 1, proplets: 3 }), "2 devices are offline.");
});

test("describes a task on one device, on several or unplaced", () => {
  assert.equal(placementText({ proplet: "attic", devices: null }), "attic");
  assert.equal(placementText({ proplet: null, devices: 9 }), "9 devices");
  assert.equal(placementText({ proplet: null, devices: null }), null);
});

test("describes a schedule's placement and image", () => {
  const where = (/** @type {object} */ overrides) => schedulePlacementText({ proplet: null, proplets: null, selector: {}, ...overrides });
  assert.equal(where({ proplet: "attic" }), "on attic");
  assert.equal(where({}), "on any device");
  assert.equal(where({ selector: { room: "lab", os: "x" } }), "on any device with room=lab, os=x");
  assert.equal(where({ proplets: "all" }), "on every device");
  assert.equal(where({ proplets: "online", selector: { room: "lab" } }), "on every device with room=lab that is online");
  assert.deepEqual([1, ["a", "b"], ["a", "b", "c", "d"]].map((proplets) => where({ proplets })), ["on 1 device", "on a, b", "on 4 devices"]);
  assert.equal(where({ selector: null }), "");
  assert.equal(imageName(`program:count blob:operator/97f63935${"0".repeat(56)}`), "program:count blob:operator/97f63935…");
});

test("rounding never overstates accuracy or privacy", () => {
  assert.deepEqual([0.94999, 0.95, 0.99999].map(formatPercent), ["94.9%", "95.0%", "99.9%"]);
  assert.deepEqual([2.401, 3, 0.07].map(epsilonText), ["ε 2.41", "ε 3", "ε 0.07"]);
});

test("a time includes its date unless it is today", () => {
  const at = (day) => new Date(2026, 2, day, 20, 14) / 1000;
  assert.deepEqual([formatClockTime(at(4), at(4) + 60), formatClockTime(at(3), at(4))], ["20:14", "3 Mar, 20:14"]);
});

test("any name round-trips through a URL", () => {
  for (const name of ["digits:0007", "a/b?c#d", "50%", "<img src=x>", "Küche"]) assert.deepEqual(parseRoute(routeUrl("devices", name)).ids, [name]);
  assert.deepEqual([parseRoute("#/devices/50%").ids, parseRoute("").place, parseRoute("#/search?q=a?b").query.get("q")], [["50%"], "", "a?b"]);
});

test("traffic omits the frozen parts that devices had cached", () => {
  assert.deepEqual([null, 0, 400_850_000].map((cached) => trafficText({ traffic: 401e6, cached_traffic: cached })), ["401 MB", "at most 401 MB", "about 150 KB"]);
});
