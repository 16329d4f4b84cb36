// Runs the repository's guests in the WASI shim.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { arrayFiles } from "../src/data/npy.js";
import { wasi } from "@bjorn3/browser_wasi_shim";

import { ReadOnlyFolder } from "../src/guest/filesystem.js";
import { ReusableGuest } from "../src/guest/reused_memory.js";
import { runGuest } from "../src/guest/run.js";
import { Consents, withPurposes } from "../src/phone/consents.js";
import { digestOf, readPurposes } from "../tools/guest_builds.js";

const root = new URL("../../../", import.meta.url);
const read = (path) => new Uint8Array(readFileSync(new URL(path, root)));
const LIMITS = { memory_mb: 64, wall_s: null, out_mb: 1, stdout_mb: 1 };
const text = (value) => new TextEncoder().encode(value);
const quiet = { onStarted() {}, onProgress() {} };

const trainer = (changes = {}) => ({
  image: read("client-wasm/src/roost/client_wasm/fl-client.wasm"),
  name: "fl-client.wasm",
  args: [],
  env: { ROUND_ID: "r1", MODEL_URI: "m", PROPLET_ID: "é", HYPERPARAMS: '{"epochs":3}' },
  inputs: [{ name: "model", bytes: text('{"w":[0,0],"b":0,"version":0}') }],
  mounts: [{ name: "train", files: arrayFiles({ x: new Float32Array([1, 0, 0, 1]), y: [0, 1], features: 2 }) }],
  outputs: ["update"],
  limits: LIMITS,
  ...changes,
});

test("a reused memory gives the results and limits of a new one, and is zeroed (PHONE-094)", async () => {
  const memory = new WebAssembly.Memory({ initial: 1 });
  const guest = new ReusableGuest(trainer().image, memory);
  const inputs = [{ name: "model", bytes: text(`{"w":[0,0],"b":0,"version":0}${" ".repeat(20e6)}`) }];
  const [reasons, sizes] = [[], new Set()];
  for (const changes of [{ inputs }, {}, { inputs, limits: { ...LIMITS, memory_mb: guest.compiled.initialPages / 16 + 1 } }, { inputs }]) {
    const [reused, fresh] = [await runGuest(trainer(changes), quiet, guest), await runGuest(trainer(changes), quiet)];
    reused.end.usage.wall_s = fresh.end.usage.wall_s;
    assert.deepEqual(reused, fresh);
    assert.ok(new Uint32Array(memory.buffer).every((word) => word === 0));
    reasons.push(reused.end.reason);
    sizes.add(memory.buffer.byteLength);
  }
  assert.deepEqual([reasons, sizes.size, memory.buffer.byteLength > 20e6], [[null, null, "memory_limit", null], 1, true]);
});

test("Roost's guest trains without a question, but computes an AUC only with consent (PHONE-100)", async () => {
  const consents = new Consents({ set: async () => {} }, readPurposes(), digestOf, () => {});
  const run = async (hyperparams) => {
    const { image, env } = trainer();
    const { end } = await runGuest(trainer({ env: withPurposes({ ...env, HYPERPARAMS: hyperparams }, consents.admit(image, env).purposes) }), quiet);
    consents.checkEnd(end);
    return end.reason;
  };
  assert.deepEqual([await run("{}"), Object.keys(consents.terms.purposes)], [null, ["training"]]);
  await assert.rejects(run('{"auc":true}'), { code: "needs_consent" });
  await consents.decide("auc", true);
  assert.equal(await run('{"auc":true}'), null);
});

test("a guest reads /in and /data, prints progress, and writes /out", async () => {
  const seen = [];
  const { end, outputs } = await runGuest(trainer(), {
    onStarted: () => seen.push("began"),
    onProgress: (progress) => seen.push(progress.epoch),
  });
  assert.equal(end.reason, null, end.stderr_tail);
  assert.deepEqual(seen, ["began", 1, 2, 3]);
  const update = JSON.parse(new TextDecoder().decode(outputs[0].bytes));
  assert.deepEqual([update.round_id, update.num_samples], ["r1", 2]);
  assert.equal(end.usage.out_bytes, outputs[0].bytes.length);
  assert.ok(end.usage.memory_mb < 64);
});

test("a failed guest reports its exit code and stderr", async () => {
  const { end, outputs } = await runGuest(trainer({ mounts: [] }), quiet);
  assert.equal(end.reason, "exit_code");
  assert.equal(end.exit_code, 2);
  assert.match(end.stderr_tail, /no data at \/data\/train/);
  assert.deepEqual(outputs, []);
});

test("outputs come from /out, with stdout as the fallback", async () => {
  const { end } = await runGuest(trainer({ outputs: ["update", "other"] }), quiet);
  // It printed something, which stands for the file that is not there.
  assert.equal(end.reason, null);
  const words = { image: read("examples/word-count/word-count.wasm"), env: {}, mounts: [] };
  const inputs = [{ name: "text", bytes: text("to be or not to be") }];
  const counted = await runGuest(trainer({ ...words, inputs, outputs: ["counts"] }), quiet);
  assert.equal(JSON.parse(new TextDecoder().decode(counted.outputs[0].bytes)).words, 6);
});

test("each limit has its own reason code", async () => {
  const small = await runGuest(trainer({ limits: { ...LIMITS, memory_mb: 1 } }), quiet);
  assert.equal(small.end.reason, "memory_limit");
  const large = { inputs: [{ name: "model", bytes: new Uint8Array(2 ** 23) }] };
  const refused = await runGuest(trainer({ ...large, limits: { ...LIMITS, memory_mb: 17 } }), quiet);
  assert.equal(refused.end.reason, "memory_limit", refused.end.message);
  assert.match(refused.end.message, /^the task requested [0-9.]+ MiB of memory, its limit is 17: raise memory_mb$/);
  assert.notEqual(refused.end.exit_code, 0);
  const little = await runGuest(trainer({ limits: { ...LIMITS, out_mb: 0 } }), quiet);
  assert.equal(little.end.reason, "output_limit");
  const silent = await runGuest(trainer({ limits: { ...LIMITS, stdout_mb: 0 } }), quiet);
  assert.equal(silent.end.reason, "stdout_limit");
});

test("an invalid module is rejected", async () => {
  for (const image of [text("no module at all"), new Uint8Array([0, 97, 115, 109, 1, 0, 0, 0])]) {
    const { end } = await runGuest(trainer({ image }), quiet);
    assert.equal(end.reason, "image_refused");
  }
  const stranger = [0, 97, 115, 109, 1, 0, 0, 0, 1, 4, 1, 96, 0, 0, 2, 9, 1, 3, 101, 110, 118, 1, 102, 0, 0];
  const { end } = await runGuest(trainer({ image: new Uint8Array(stranger) }), quiet);
  assert.deepEqual([end.reason, /imports env\.f;/.test(end.message)], ["image_refused", true]);
});

test("a guest's inputs and data are read-only", () => {
  const folder = new ReadOnlyFolder("/in", new Map());
  for (const flags of [wasi.OFLAGS_CREAT, wasi.OFLAGS_TRUNC]) {
    assert.equal(folder.path_open(0, "x", flags, 0n, 0n, 0).ret, wasi.ERRNO_ROFS);
  }
  assert.equal(folder.path_create_directory("x"), wasi.ERRNO_ROFS);
  assert.equal(folder.path_open(0, "x", 0, 0n, 0n, 0).ret, wasi.ERRNO_NOENT);
});
