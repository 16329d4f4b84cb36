// End-to-end masking with the shared masking program, run in the page's WASI shim.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { runGuest } from "../src/guest/run.js";
import { SecureAggregation, loadKeys } from "../src/phone/secure_aggregation.js";
import { fromHex, hex, utf8 } from "../src/sums/bytes.js";
import { sha256 } from "../src/sums/keys.js";

const root = new URL("../../../", import.meta.url);
const program = new Uint8Array(readFileSync(new URL("libs/tasks/src/roost/sums/masks.wasm", root)));
const all = JSON.parse(readFileSync(new URL("specs/vectors/sums.json", root), "utf8"));
const quiet = { onStarted() {}, onProgress() {} };
const run = (wanted) => runGuest(wanted, quiet);
const { plan, device, agree_pkcs8, keys: told, output, chance, part } = all.part;
const GOOD = { reason: null, exit_code: 0, stderr_tail: "it is 21.5", usage: { wall_s: 21.5 } };

/** Return a fake store that records bindings. */
function makeStore() {
  const done = new Map();
  const only = async (what, how) => (done.has(what) || done.set(what, how)) && done.get(what) === how;
  return { done, bindOnce: only };
}

async function makeSums(store = makeStore()) {
  const curve = { name: "ECDH", namedCurve: "P-256" };
  const agree = await crypto.subtle.importKey("pkcs8", fromHex(agree_pkcs8), curve, false, ["deriveBits"]);
  return new SecureAggregation(device, { agree, told }, store);
}

const digest = hex(await sha256(utf8(plan)));
const wanted = { file: "n", id: "sum-1", at_least: 3, limit: null, plan: { sha256: digest } };
const files = { plan: utf8(plan), program };
const ended = (bytes) => ({ end: GOOD, outputs: [{ name: "n", bytes }] });

test("the same randomness produces a byte-identical masked input", async (context) => {
  const drawn = fromHex(chance);
  let at = 0;
  context.mock.method(crypto, "getRandomValues", (into) => {
    into.set(drawn.subarray(at, (at += into.length)));
    return into;
  });
  const { end, outputs } = await (await makeSums()).mask(wanted, files, ended(utf8(output)), run);
  assert.deepEqual(end, { reason: null, exit_code: 0 }, "nothing else is told");
  assert.equal(hex(outputs[0].bytes), part);
});

test("float32 numbers are masked up to their limit", async () => {
  const limited = plan.replace('"at_least":3', '"at_least":3,"limit":2.0');
  const sha = hex(await sha256(utf8(limited)));
  const sums = await makeSums();
  const of = (value) => new Uint8Array(Float32Array.of(1, value).buffer);
  const hide = (value) =>
    sums.mask({ ...wanted, limit: 2, plan: { sha256: sha } }, { program, plan: utf8(limited) }, ended(of(value)), run);
  const good = await hide(-2);
  assert.equal(good.end.reason, null, good.end.message);
  const bad = await hide(3);
  assert.equal(bad.end.reason, "output_refused");
  assert.match(bad.end.message, /number 1 of \/in\/numbers is beyond the limit of 2/);
});

const REFUSED = [
  ["output_refused", "value 1 of the output is not", {}, "warm, and secret"],
  ["output_refused", "output is empty", {}, ""],
  ["data_refused", "cannot be trusted: its committee", { id: "sum-2" }, "1"],
  ["data_refused", "lower device minimum", { at_least: 4 }, "1"],
  ["data_refused", "a different limit", { limit: 1 }, "1"],
];
for (const [reason, why, changes, text] of REFUSED) {
  test(`refused as ${reason}: ${why}`, async () => {
    const { end, outputs } = await (await makeSums()).mask({ ...wanted, ...changes }, files, ended(utf8(text)), run);
    assert.deepEqual([end.reason, outputs], [reason, []]);
    assert.ok(end.message.includes(why) && !end.message.includes("secret"), end.message);
  });
}

test("a guest's failure reveals only its reason code", async () => {
  const failed = { end: { reason: "exit_code", exit_code: 21, message: "21.5", stderr_tail: "21.5" }, outputs: [] };
  const { end } = await (await makeSums()).mask(wanted, files, failed, run);
  assert.deepEqual(Object.keys(end), ["reason", "message"]);
  assert.match(end.message, /^details withheld/);
});

test("a sum has one plan, and a plan has one masked input", async () => {
  const store = makeStore();
  const sums = await makeSums(store);
  const { outputs } = await sums.mask(wanted, files, ended(utf8("1")), run);
  assert.ok(await sums.maySubmit(wanted, outputs[0].bytes));
  assert.ok(await sums.maySubmit(wanted, outputs[0].bytes), "also once more");
  const again = await sums.mask(wanted, files, ended(utf8("1")), run);
  assert.ok(!(await sums.maySubmit(wanted, again.outputs[0].bytes)));
  store.done.set("sum sum-1", "another");
  const other = await sums.mask(wanted, files, ended(utf8("1")), run);
  assert.match(other.end.message, /already had a different plan/);
});

test("keys are stored, and the key agreement key is rotated weekly (SUM-008)", async () => {
  const stored = new Map();
  const store = { get: async (name) => stored.get(name), set: async (name, value) => void stored.set(name, value) };
  const WEEK_MS = 7 * 24 * 3_600_000;
  const first = await loadKeys(store, 0);
  assert.equal(await loadKeys(store, WEEK_MS), first);
  const next = await loadKeys(store, WEEK_MS + 3_600_000);
  assert.equal(next.told.sign, first.told.sign);
  assert.notEqual(next.told.agree, first.told.agree);
  assert.equal(await loadKeys(store, WEEK_MS + 3_600_001), next);
});

test("keys work for the page's lifetime if they cannot be stored", async () => {
  const full = { get: async () => undefined, set: async () => Promise.reject(new Error("DataCloneError")) };
  assert.ok((await loadKeys(full, 0)).told.sign);
});

test("without HTTPS a browser has no keys (SUM-041)", async (context) => {
  context.mock.getter(globalThis, "crypto", () => ({}));
  assert.equal(await loadKeys({}, 0), null);
});
