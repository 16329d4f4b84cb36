// Sensor readings from the Battery API or the manual switch.
import assert from "node:assert/strict";
import { test } from "node:test";

import { evaluateReadiness, mergeReading } from "../policy.js";
import { ModelFeed } from "./model_feed.js";
import { Sensors } from "./sensors.js";

const at = (seconds) => new Date(2026, 0, 1, 23, 5, seconds);
const MINUTE = 23 * 60 + 5;

test("manual input ages and can be cleared (PHONE-027)", () => {
  let changes = 0;
  const sensors = new Sensors(() => changes++);
  assert.deepEqual(sensors.read(at(0)), { local_minute: MINUTE });
  sensors.setManualPower(true, at(1));
  assert.deepEqual(sensors.read(at(1)), { on_power: true, said_s: 0, local_minute: MINUTE });
  assert.deepEqual(sensors.read(at(31)), { on_power: true, said_s: 30, local_minute: MINUTE });
  assert.equal(sensors.read(at(0)).said_s, 0, "the age is never negative");
  sensors.setManualPower(null, at(40));
  assert.deepEqual([sensors.read(at(40)), changes], [{ local_minute: MINUTE }, 2]);
});

test("the Battery API overrides manual input", async () => {
  const battery = { level: 0.801, charging: false, addEventListener() {} };
  const value = { getBattery: async () => battery };
  Object.defineProperty(globalThis, "navigator", { value, configurable: true });
  const sensors = new Sensors(() => {});
  await sensors.init();
  sensors.setManualPower(true, at(0));
  assert.deepEqual(sensors.read(at(9)), { battery: 80, on_power: false, local_minute: MINUTE });
});

test("mobile data and Data Saver mean standby until the owner allows them (PHONE-109)", async () => {
  const connection = Object.assign(new EventTarget(), { type: "wifi", saveData: false });
  Object.defineProperty(globalThis, "navigator", { value: { connection }, configurable: true });
  const reasons = [];
  const sensors = new Sensors(() => reasons.push(evaluateReadiness(mergeReading({}, { ...sensors.read(at(0)), battery: 80 }, 0), 0, false).why));
  await sensors.init();
  for (const change of [{ type: "cellular" }, { type: "wifi", saveData: true }]) Object.assign(connection, change).dispatchEvent(new Event("change"));
  sensors.allowMetered(true);
  assert.deepEqual(reasons, ["good_battery", "metered", "metered", "good_battery"]);
});

test("a new model waits for a tap on a metered network (PHONE-109)", async () => {
  const feed = new ModelFeed({ newest: async () => ({}), missingBytes: async () => 1000, isMetered: () => true, download: assert.fail, onChange() {} });
  await feed.check(() => true);
  assert.equal(feed.updateBytes, 1000);
});
