// The task runner, with a fake bridge, store and Worker.
import assert from "node:assert/strict";
import { test } from "node:test";

import { GOOD, KEY, SUMMED, TASK, begin, makeWorld, turn } from "../../test/task_runner_fakes.js";
import { CrashGuard } from "./crash_guard.js";
import { BridgeUnavailableError, RequestRejectedError, OutputTooLargeError } from "./errors.js";
import { UnsuitableDataError } from "../media/model_input.js";
import { TaskRunner } from "./task_runner.js";

test("a task is downloaded, run, stored and reported", async () => {
  const deps = makeWorld();
  const runner = new TaskRunner(deps);
  const worker = await begin(runner, deps);
  assert.deepEqual(deps.fetched, ["g", "i"]);
  assert.deepEqual([worker.run.name, worker.run.inputs[0].name, worker.run.mounts[0].name], ["g", "i", "train"]);
  assert.ok(runner.isFetching);
  worker.reply({ began: true });
  assert.ok(!runner.isFetching);
  assert.deepEqual(deps.learned, []);
  for (const [at, step] of [[0, 1], [999, 2], [1000, 3]]) {
    deps.time = at;
    worker.reply({ progress: { step } });
  }
  worker.reply(GOOD);
  await turn();
  assert.deepEqual(deps.posted, [
    ["began", { key: KEY }],
    ["progressed", { key: KEY, progress: { step: 1 } }],
    ["progressed", { key: KEY, progress: { step: 3 } }],
    ["ended", { key: KEY, ...GOOD.end }],
  ]);
  assert.deepEqual(deps.done.get(String(KEY)), { ...GOOD, progress: { step: 3 }, untilMs: 1000 }, "it is on the disk");
  assert.deepEqual(deps.learned, ["t1"]);
  assert.equal(worker.ended, 0);
});

test("the bytes left decrease during a download (PHONE-094)", async () => {
  const shown = [];
  const load = async (_, worker) => (worker.reply({ downloaded: 1 }), { bytes: [] });
  const deps = makeWorld({ load, onProgress: () => shown.push(runner.bytesLeft) });
  const runner = new TaskRunner(deps);
  await begin(runner, deps);
  assert.deepEqual([shown, runner.fetched], [[0, 2, 1, 0], 2]);
});

test("two crashes stop the rounds of a model for an hour, and a pause is no crash (PHONE-096)", async () => {
  const items = new Map();
  const storage = { getItem: (key) => items.get(key), setItem: (key, value) => items.set(key, value), removeItem: (key) => items.delete(key) };
  const openPage = async (version, time = 0) => {
    const deps = makeWorld({ crashGuard: new CrashGuard(storage), time });
    const runner = new TaskRunner(deps);
    await begin(runner, deps, { ...TASK, env: { MODEL_URI: `fl/models/large_v${version}` } });
    if (version === 0) runner.halt();
    return [deps.crashGuard.hasCrashed, deps.posted[0]?.[1].reason ?? "runs"];
  };
  const pages = [await openPage(0), await openPage(1), await openPage(1), await openPage(1), await openPage(2), await openPage(2, 3_600_000)];
  assert.deepEqual(pages, [[false, "runs"], [false, "runs"], [true, "runs"], [true, "memory_limit"], [false, "memory_limit"], [false, "runs"]]);
});

test("stopping terminates the Worker and suppresses its events", async () => {
  const deps = makeWorld();
  const runner = new TaskRunner(deps);
  const worker = await begin(runner, deps);
  worker.reply({ began: true });
  runner.halt();
  assert.equal(worker.ended, 1);
  // Messages posted just before termination may still arrive.
  worker.reply({ progress: { step: 1 } });
  worker.reply(GOOD);
  await turn();
  assert.deepEqual(deps.types(), ["began"]);
  assert.equal(deps.done.size, 0);
});

test("a stop while files are fetched starts no guest", async () => {
  let let_go;
  const waiting = new Promise((resolve) => (let_go = resolve));
  const deps = makeWorld();
  deps.load = async () => (await waiting, { bytes: [] });
  const runner = new TaskRunner(deps);
  runner.work(TASK, 1000);
  await turn();
  runner.halt();
  let_go();
  for (let n = 0; n < 5; n++) await turn();
  assert.deepEqual([deps.workers.length, deps.posted], [0, []]);
});

test("network errors are retried until the task is stopped", async () => {
  const deps = makeWorld();
  deps.load = async () => ({ error: { message: "offline", isTemporary: true } });
  const runner = new TaskRunner(deps);
  const working = runner.work(TASK, 1000);
  for (let n = 0; n < 5; n++) await turn();
  assert.deepEqual(deps.posted, []);
  runner.halt();
  await working;
});

/** Make the bridge reject requests for one file. */
const lack = (name) => (deps) => {
  deps.load = async (wanted) => (wanted.name === name ? { error: { refusal: "x", message: "gone" } } : { bytes: [] });
};
const FAILURES = [
  ["image_unavailable", lack("g"), TASK],
  ["input_unavailable", lack("i"), TASK],
  ["mount_unknown", () => {}, { ...TASK, mounts: ["photos"] }],
];
for (const [reason, spoil, task] of FAILURES) {
  test(`a task that cannot begin fails as ${reason}`, async () => {
    const deps = makeWorld();
    spoil(deps);
    await new TaskRunner(deps).work(task, 1000);
    assert.deepEqual([deps.types(), deps.posted[0][1].reason], [["ended"], reason]);
  });
}

test("a guest is terminated when it times out", async () => {
  const deps = makeWorld();
  const runner = new TaskRunner(deps);
  const working = runner.work({ ...TASK, limits: { ...TASK.limits, wall_s: 0.001 } }, 60_000);
  await working;
  assert.deepEqual([deps.types(), deps.posted[0][1].reason], [["ended"], "time_limit"]);
  assert.equal(deps.workers[0].ended, 1);
});

test("a task fails if its result cannot be stored", async () => {
  const deps = makeWorld();
  const working = await begin(new TaskRunner(deps), deps);
  deps.store.saveResult = async () => Promise.reject(new Error("QuotaExceededError"));
  working.reply(GOOD);
  for (let n = 0; n < 5; n++) await turn();
  assert.deepEqual([deps.types(), deps.posted[0][1].reason], [["ended"], "internal"]);
});

test("a Worker error fails the task", async () => {
  const deps = makeWorld();
  const worker = await begin(new TaskRunner(deps), deps);
  worker.onerror({ message: "boom" });
  await turn();
  assert.deepEqual([deps.posted[0][1].reason, deps.posted[0][1].message], ["internal", "boom"]);
});

test("a task finished before a page reload is not run again (PHONE-019)", async () => {
  const deps = makeWorld();
  deps.done.set(String(KEY), { ...GOOD, progress: null, untilMs: 9 });
  const runner = new TaskRunner(deps);
  await runner.work(TASK, 1000);
  assert.deepEqual([deps.types(), deps.workers.length, deps.fetched], [["began", "ended"], 0, []]);
  await runner.upload(TASK);
  assert.deepEqual(deps.handedIn, [["t1", 1, "update", 7]]);
  assert.deepEqual(deps.posted[2], ["handed_in", { key: KEY, wanted: true }]);
});

test("uploads are not duplicated, and are retried if the bridge is unavailable", async () => {
  const deps = makeWorld();
  deps.done.set(String(KEY), { ...GOOD, progress: null, untilMs: 9 });
  const runner = new TaskRunner(deps);
  await Promise.all([runner.upload(TASK), runner.upload(TASK)]);
  assert.deepEqual([deps.handedIn.length, deps.types()], [1, ["handed_in"]]);
  deps.bridge.upload = async () => Promise.reject(new BridgeUnavailableError("away"));
  await runner.upload(TASK);
  deps.bridge.upload = async () => Promise.reject(new RequestRejectedError("not_wanted", "late"));
  await runner.upload(TASK);
  deps.bridge.upload = async () => Promise.reject(new OutputTooLargeError("too_large", "over 8 bytes"));
  await runner.upload(TASK);
  assert.deepEqual(deps.posted.pop(), [
    "handed_in",
    { key: KEY, wanted: false, reason: "output_too_large", message: "over 8 bytes" },
  ]);
  assert.deepEqual(deps.posted.slice(1), [
    ["hand_in_delayed", { key: KEY }],
    ["handed_in", { key: KEY, wanted: false }],
  ]);
});

test("a secure sum task stores and reports only masked data (SUM-044)", async () => {
  const deps = makeWorld();
  const runner = new TaskRunner(deps);
  const worker = await begin(runner, deps, SUMMED);
  assert.deepEqual(deps.fetched, ["g", "i", "p", "m"]);
  assert.deepEqual(worker.run.outputs, ["update"]);
  worker.reply({ began: true });
  worker.reply({ progress: { warm: 21.5 } });
  worker.reply(GOOD);
  for (let n = 0; n < 9; n++) await turn();
  assert.deepEqual(deps.posted, [["began", { key: KEY }], ["ended", { key: KEY, reason: null }]]);
  assert.deepEqual(deps.done.get(String(KEY)).outputs, [{ name: "update", bytes: [9] }]);
  await runner.upload(SUMMED);
  assert.deepEqual(deps.handedIn, [["t1", 1, "update", 9]]);
});

test("a second masked input for one plan is withheld, and the task fails (SUM-015)", async () => {
  const deps = makeWorld();
  deps.done.set(String(KEY), { ...GOOD, progress: null, untilMs: 9 });
  deps.sums.maySubmit = async () => false;
  await new TaskRunner(deps).upload(SUMMED);
  const [[type, { wanted, reason }]] = deps.posted;
  assert.deepEqual([type, wanted, reason, deps.handedIn], ["handed_in", false, "data_refused", []]);
});

test("the masking program reuses the guest's Worker", async () => {
  const deps = makeWorld();
  deps.sums.mask = async (_sum, _files, ended, run) => (await run({ name: "masks" })) && ended;
  const runner = new TaskRunner(deps);
  const worker = await begin(runner, deps, SUMMED);
  worker.reply(GOOD);
  for (let n = 0; n < 9 && worker.run.name !== "masks"; n++) await turn();
  assert.deepEqual([worker.run.name, deps.workers.length, worker.ended], ["masks", 1, 0]);
  worker.reply(GOOD);
  for (let n = 0; n < 9; n++) await turn();
  assert.deepEqual([deps.types(), worker.ended], [["ended"], 0]);
});

test("data that does not fit the task's model counts as absent, and no guest runs (PHONE-063)", async () => {
  const prepare = async ([model]) => {
    throw new UnsuitableDataError(`cannot train ${model.name}`);
  };
  const deps = makeWorld({ mounts: async () => [{ name: "train", prepare }] });
  await new TaskRunner(deps).work(TASK, 1000);
  assert.deepEqual(deps.posted, [["ended", { key: KEY, reason: "mount_unknown", message: "cannot train i" }]]);
  assert.deepEqual(deps.workers, []);
});
