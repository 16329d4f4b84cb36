// The session, driven by a fake clock.
import assert from "node:assert/strict";
import { test } from "node:test";

import { Session } from "./session.js";

const ORDER = {
  order_id: "o1",
  pause: null,
  task: { task_id: "r1:phone-1", attempt: 1, remaining_s: 60, env: { ROUND_ID: "r1" }, inputs: [{ name: "private_model" }], outputs: ["update"] },
};
const KEY = ["r1:phone-1", 1];
const turn = () => new Promise((resolve) => setImmediate(resolve));

/** Return a session and a log of its effects. The battery is charged unless overridden. */
function makeSession(changes = {}) {
  const seen = { sent: [], acts: [], lines: [], records: [], timers: new Map(), removed: 0, taken: 0, time: 0 };
  let count = 0;
  const session = new Session({ boot_id: "b1", app: "test", mounts: ["train"] }, {
    now: () => seen.time,
    open: (id, events) => {
      const connection = { id, events, closed: 0, send: (name, value) => seen.sent.push([name, value]), close: () => connection.closed++ };
      seen.lines.push(connection);
      return connection;
    },
    runner: {
      work: (task) => seen.acts.push(["work", task.task_id]),
      halt: () => seen.acts.push(["halt"]),
      upload: (task) => seen.acts.push(["upload", task.task_id]),
      applyConsents() {},
      isFetching: false,
    },
    drop: (key) => seen.acts.push(["drop", key]),
    read: () => ({ battery: 80, on_power: true }),
    isEnrolled: async () => true,
    record: (entry) => seen.records.push(entry),
    setTimer: (action, ms) => {
      seen.timers.set(++count, { act: action, at: seen.time + ms });
      return count;
    },
    clearTimer: (timer) => seen.timers.delete(timer),
    onChange() {},
    onRemoved: () => seen.removed++,
    onTakenOver: () => seen.taken++,
    ...changes,
  });
  seen.pass = (ms) => {
    const end = seen.time + ms;
    for (;;) {
      const next = [...seen.timers].filter(([, timer]) => timer.at <= end).sort((a, b) => a[1].at - b[1].at)[0];
      if (!next) break;
      seen.timers.delete(next[0]);
      seen.time = next[1].at;
      next[1].act();
    }
    seen.time = end;
  };
  return { session, seen };
}

/** Return a connected session with a running task. */
function makeBusy(changes) {
  const made = makeSession(changes);
  made.session.start();
  made.seen.lines[0].events.onReady();
  made.seen.lines[0].events.onOrder(ORDER);
  made.session.dispatch("began", { key: KEY });
  return made;
}

test("a session connects and sends a heartbeat every ten seconds", () => {
  const { session, seen } = makeSession();
  session.start();
  assert.deepEqual([session.link, seen.sent], ["connecting", []]);
  seen.lines[0].events.onReady();
  assert.equal(session.link, "online");
  assert.equal(seen.sent.at(-1)[1].connection_id, "b1-1");
  assert.deepEqual(seen.sent.at(-1)[1].reading, { battery: 80, on_power: true });
  const before = seen.sent.length;
  seen.pass(20_000);
  assert.equal(seen.sent.length, before + 2);
});

test("the bridge's verdict is displayed only while connected (PHONE-028)", () => {
  const { session, seen } = makeSession({ read: () => ({}) });
  session.start();
  seen.lines[0].events.onReady();
  assert.equal(session.verdict.readiness, "standby");
  seen.lines[0].events.onOrder({ order_id: "o1", task: null, pause: null, bridgeVerdict: { readiness: "eligible", why: "good_battery" } });
  assert.deepEqual([session.verdict.readiness, session.verdict.why], ["eligible", "good_battery"]);
  seen.lines[0].events.onEnd();
  assert.equal(session.verdict.readiness, "standby");
  seen.pass(20_000);
  seen.lines[1].events.onReady();
  assert.equal(session.verdict.readiness, "standby", "an order from an earlier connection is ignored");
});

test("a finished task is uploaded and added to the history", () => {
  const { session, seen } = makeBusy();
  session.setProgress({ epoch: 3, accuracy: 0.9 });
  session.dispatch("ended", { key: KEY, reason: null, exit_code: 0, usage: { wall_s: 2, out_bytes: 9 } });
  session.dispatch("handed_in", { key: KEY, wanted: true });
  assert.deepEqual(seen.acts, [["work", "r1:phone-1"], ["upload", "r1:phone-1"]]);
  assert.equal(seen.sent.at(-1)[1].status, "succeeded");
  seen.lines[0].events.onOrder({ order_id: "o2", task: null, pause: null });
  assert.deepEqual(seen.acts.at(-1), ["drop", KEY]);
  assert.equal(seen.records.length, 1);
  const { title, outcome, bytes, progress, isPrivate } = seen.records[0];
  assert.deepEqual([title, outcome, bytes, progress.accuracy, isPrivate], ["r1", "sent", 9, 0.9, true]);
});

test("failed and dropped tasks are added to the history", () => {
  const failing = makeBusy();
  failing.session.dispatch("ended", { key: KEY, reason: "exit_code", exit_code: 2 });
  failing.seen.lines[0].events.onOrder({ order_id: "o2", task: null, pause: null });
  assert.deepEqual(failing.seen.records.map((record) => [record.outcome, record.reason]), [["failed", "exit_code"]]);
  const dropped = makeBusy();
  dropped.seen.lines[0].events.onOrder({ order_id: "o2", task: null, pause: null });
  assert.deepEqual(dropped.seen.records.map((record) => record.outcome), ["dropped"]);
  assert.deepEqual(dropped.seen.acts.slice(1), [["halt"], ["drop", KEY]]);
});

test("pausing stops the guest, reports it and disconnects; the task resumes later (PHONE-019)", () => {
  const { session, seen } = makeBusy();
  session.sleep();
  assert.deepEqual(seen.acts.at(-1), ["halt"]);
  assert.deepEqual(seen.sent.slice(-2).map(([name, value]) => [name, value.pause]), [
    ["PhoneReport", "asleep"],
    ["PhoneAsleep", undefined],
  ]);
  assert.deepEqual([seen.lines[0].closed, session.isAwake, seen.timers.size, session.link], [1, false, 0, "off"]);
  session.start();
  seen.lines[1].events.onReady();
  seen.lines[1].events.onOrder(ORDER);
  assert.deepEqual(seen.acts.at(-1), ["work", "r1:phone-1"]);
  assert.equal(seen.records.length, 0);
});

test("a lost connection does not stop the guest, and reconnects with backoff and a new id", async () => {
  const { session, seen } = makeBusy();
  seen.lines[0].events.onEnd();
  assert.equal(session.link, "away");
  assert.ok(!seen.acts.some(([action]) => action === "halt"));
  for (let tries = 2; tries < 8; tries++) {
    seen.pass(20_000);
    assert.equal(seen.lines.at(-1).id, `b1-${tries}`);
    seen.lines.at(-1).events.onEnd();
    await turn();
  }
  const waits = [...seen.timers.values()].map(({ at }) => at - seen.time);
  assert.ok(Math.max(...waits) <= 15_000 * 1.25);
  session.reconnectNow();
  assert.equal(seen.lines.length, 8);
  seen.lines[0].events.onOrder({ order_id: "old", task: null, pause: null });
  assert.equal(session.handset.orderId, "o1", "events from an old connection are ignored");
});

test("a session stops without reconnecting when another page takes over (PHONE-055)", () => {
  const { session, seen } = makeBusy();
  const sent = seen.sent.length;
  seen.lines[0].events.onTakenOver();
  assert.deepEqual([seen.taken, session.isAwake, seen.timers.size, session.link], [1, false, 0, "off"]);
  assert.deepEqual(seen.acts.at(-1), ["halt"]);
  assert.equal(seen.sent.length, sent, "the phone is not asleep: the other page is awake");
  session.start();
  assert.equal(seen.lines.length, 2);
});

test("a revoked phone stops and reports it", async () => {
  const { session, seen } = makeBusy({ isEnrolled: async () => false });
  seen.lines[0].events.onEnd();
  await turn();
  assert.deepEqual([seen.removed, session.isAwake, seen.timers.size], [1, false, 0]);
  assert.deepEqual(seen.acts.at(-1), ["halt"]);
});

test("the policy is enforced locally: a low battery stops the guest immediately", () => {
  let battery = 80;
  const { session, seen } = makeBusy({ read: () => ({ battery, on_power: false }) });
  battery = 19;
  session.readSensors();
  assert.deepEqual(seen.acts.at(-1), ["halt"]);
  assert.deepEqual([session.verdict.readiness, session.verdict.why], ["paused", "low_battery"]);
  battery = 24;
  session.readSensors();
  assert.equal(seen.acts.filter(([action]) => action === "work").length, 1, "not before it has 25 %");
  battery = 25;
  session.readSensors();
  assert.equal(seen.acts.filter(([action]) => action === "work").length, 2);
});

test("a dataset change is reported immediately", () => {
  const { session, seen } = makeBusy();
  session.setData({ mounts: ["fruit"] });
  assert.deepEqual(seen.sent.at(-1)[1].mounts, ["fruit"]);
});
