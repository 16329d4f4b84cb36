// Leaving while offline (PHONE-108).
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { Departures } from "./departures.js";
import { BridgeUnavailableError, RequestRejectedError } from "./errors.js";

const { localStorage: RECORDED } = JSON.parse(readFileSync(new URL("../../../../tests/upgrade/phone/own-5.json", import.meta.url)));
const [BEN] = JSON.parse(RECORDED["roost-leaving"]);

/** Return a page's departures, and a network that answers with `error` until that is cleared. */
function openPage(items, error) {
  const world = { error, left: [], confirmed: 0, timer: null };
  const departures = new Departures({
    storage: { getItem: (key) => items[key], setItem: (key, value) => (items[key] = value), removeItem: (key) => delete items[key] },
    leave: async ({ device }) => (world.error ? Promise.reject(world.error) : world.left.push(device)),
    setTimer: (perform) => (world.timer = perform),
    clearTimer: () => (world.timer = null),
    onConfirmed: () => world.confirmed++,
  });
  return [departures, world];
}

test("leaving while offline is repeated until the bridge answers", async () => {
  const items = {};
  const [departures, world] = openPage(items, new BridgeUnavailableError("offline"));
  assert.equal(await departures.add(BEN), false);
  await world.timer();
  assert.deepEqual([items, world.confirmed], [RECORDED, 0]);
  world.error = null;
  await world.timer();
  assert.deepEqual([world.left, world.confirmed, items, world.timer], [["ben"], 1, {}, null]);
});

test("a reopened page completes the departure, also if the phone was revoked meanwhile", async () => {
  for (const error of [null, new RequestRejectedError("unknown_phone", "")]) {
    const items = { ...RECORDED };
    const [departures, world] = openPage(items, error);
    await departures.send();
    assert.deepEqual([world.confirmed, items, world.timer], [1, {}, null]);
  }
});
