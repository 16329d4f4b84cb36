// Downloads into stored chunks (PHONE-094), with a fake server and database.
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { InputFile } from "../src/guest/input_file.js";
import { Bridge } from "../src/phone/bridge.js";
import { ChunkStore } from "../src/phone/chunk_store.js";
import { BridgeUnavailableError, RequestRejectedError } from "../src/phone/errors.js";
import { FileMissingError, Files } from "../src/phone/files.js";
import { restartStalledTransfers } from "../src/phone/request.js";

const CONTENT = Buffer.of(1, 2, 3, 4, 5);
const describe = (content) => ({ name: "model", size: content.length, sha256: createHash("sha256").update(content).digest("hex") });
const FILE = describe(CONTENT);
const SOURCE = { bridge: new Bridge({ url: "http://127.0.0.1", device: "anna", secret: "secret" }), onDownloaded() {} };
const recorded = (path) =>
  JSON.parse(readFileSync(new URL(`../../../tests/upgrade/${path}`, import.meta.url)), (_, value) => (value?.base64 ? new Uint8Array(Buffer.from(value.base64, "base64")) : value));
globalThis.IDBKeyRange = { bound: (prefix) => ({ prefix }) };

/** Return a store over the rows of a table. */
function storeOf(rows = {}, isFull = false) {
  const keys = (range) => Object.keys(rows).filter((key) => key.startsWith(range.prefix ?? range));
  const table = {
    get: (key) => rows[key],
    getAll: (range) => keys(range).map((key) => rows[key]),
    getAllKeys: keys,
    put: (value, key) => (isFull ? assert.fail("storage is full") : (rows[key] = value)),
    delete: (key) => keys(key).forEach((name) => delete rows[name]),
    index: (field) => ({ getAllKeys: () => Object.keys(rows).filter((key) => field in rows[key]) }),
  };
  const entries = async (_table, range) => new Map(keys(range).map((key) => [key, rows[key]]));
  return new ChunkStore({ entries, transact: async (_table, _mode, makeRequests) => makeRequests(table) });
}

/** Send `step` bytes of `content` every `intervalMs`, and disconnect once at `cutAt`. Return the requested ranges. */
function serve(t, content, { intervalMs = 0, step = 1, cutAt = Infinity, ranges = "served" } = {}) {
  const requested = [];
  t.mock.timers.enable({ apis: ["setTimeout"] });
  t.mock.method(globalThis, "fetch", async (_, { signal, headers: { range } }) => {
    requested.push(range);
    const isPartial = range && ranges === "served";
    const [first, last] = isPartial ? range.match(/\d+/g).map(Number) : [0, content.length - 1];
    let sent = first;
    const pull = (stream) => {
      t.mock.timers.tick(intervalMs);
      signal.throwIfAborted();
      if (sent >= cutAt) stream.error((cutAt = Infinity));
      else if (sent <= last) stream.enqueue(content.subarray(sent, Math.min(last + 1, (sent += step))));
      else stream.close();
    };
    return new Response(new ReadableStream({ pull }, { highWaterMark: 0 }), { status: isPartial ? 206 : 200 });
  });
  return requested;
}

/** Load a file as a new Worker does. */
const load = async (store = storeOf(), file = FILE) => Buffer.concat(await new Files(store).load(file, SOURCE));

test("a slow download continues while data arrives", async (t) => {
  serve(t, CONTENT, { intervalMs: 29_000 });
  assert.deepEqual(await load(), CONTENT);
});

test("a stalled download times out", (t) => serve(t, CONTENT, { intervalMs: 30_000 }) && assert.rejects(load(), BridgeUnavailableError));

test("a stalled transfer restarts after 30 s and an upload's own time, and then gets twice as long (PHONE-040)", async (t) => {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  let signal;
  t.mock.method(globalThis, "fetch", (_, options) => new Promise((_, reject) => (signal = options.signal).addEventListener("abort", reject)));
  const download = () => SOURCE.bridge.download(describe(Buffer.of(9)), 0);
  const upload = (bytes) => () => SOURCE.bridge.upload(["slow", bytes], "update", new Uint8Array(bytes));
  for (const [start, waitS] of [[download, 30], [download, 60], [upload(1e6), 40], [upload(1e6), 80], [upload(40e6), 300], [upload(40e6), 600]]) {
    const transfer = start();
    t.mock.timers.tick(1000 * waitS - 1);
    assert.ok(!signal.aborted);
    t.mock.timers.tick(1);
    assert.ok(signal.aborted);
    await assert.rejects(transfer, BridgeUnavailableError);
  }
});

for (const scheme of ["HTTPS", "HTTP"]) {
  for (const [content, error] of [[[...CONTENT]], [[1, 2, 3, 4], BridgeUnavailableError], [[1, 2, 3, 4, 6], RequestRejectedError], [[1, 2, 3, 4, 5, 6], RequestRejectedError]]) {
    test(`the download ${content} is verified over ${scheme}`, async (t) => {
      if (scheme === "HTTP") t.mock.getter(globalThis, "crypto", () => ({}));
      serve(t, Uint8Array.from(content));
      if (error) await assert.rejects(load(), error);
      else assert.deepEqual(await load(), CONTENT);
    });
  }
}

for (const ranges of ["served", "ignored"]) {
  test(`an interrupted download completes after a reload if ranges are ${ranges}`, async (t) => {
    const content = Buffer.alloc(10e6, "0123456");
    const [store, file, requested] = [storeOf(), describe(content), serve(t, content, { step: 300_000, cutAt: 1_500_000, ranges })];
    await assert.rejects(load(store, file), BridgeUnavailableError);
    assert.equal(await store.missingBytes(file), 8_500_000);
    for (let n = 0; n < 2; n++) assert.ok(content.equals(await load(store, file)));
    if (ranges === "served") assert.deepEqual(requested, ["bytes=0-8388607", "bytes=1500000-9888607", "bytes=9888608-9999999"]);
  });
}

test("a download resumes in memory if storage is full", async (t) => {
  const [files, requested] = [new Files(storeOf({}, true)), serve(t, CONTENT, { cutAt: 2 })];
  await assert.rejects(files.load(FILE, SOURCE), BridgeUnavailableError);
  await files.load(FILE, SOURCE);
  assert.deepEqual([Buffer.concat(await files.open(FILE.sha256)), requested], [CONTENT, [undefined, "bytes=2-4"]]);
});

test("a damaged chunk is downloaded again", async (t) => {
  const [rows, requested] = [{}, serve(t, CONTENT)];
  await load(storeOf(rows));
  rows[`chunk ${FILE.sha256} 0 5`].bytes[0] ^= 1;
  assert.deepEqual([await load(storeOf(rows)), requested.length], [CONTENT, 2]);
});

const { file, stable, rest } = recorded("caches/1.json");
const utf8 = (text) => new TextEncoder().encode(text);
const LAYOUTS = {
  whole: () => ({ [file.sha256]: { bytes: utf8("0123456789"), used: 1 } }),
  parts: () => ({ [file.sha256]: { parts: file.parts, rest: utf8(rest), used: 1 }, [file.parts.stable.sha256]: { bytes: utf8(stable), used: 1 } }),
  chunks: () => recorded("phone/files-2.json").files,
};
for (const [layout, makeRows] of Object.entries(LAYOUTS)) {
  for (const isFull of [false, true]) {
    test(`a recorded file opens unless it is damaged: ${layout}${isFull ? ", storage full" : ""}`, async () => {
      const open = async (rows) => {
        await storeOf(rows, isFull).migrate();
        return String(Buffer.concat(await new Files(storeOf(rows, isFull)).open(file.sha256)));
      };
      const [intact, damaged] = [makeRows(), makeRows()];
      assert.deepEqual([await open(intact), await open(intact)], ["0123456789", "0123456789"]);
      assert.ok(isFull || !(file.sha256 in intact));
      Object.values(damaged).find(({ bytes }) => bytes).bytes[0] ^= 1;
      await assert.rejects(open(damaged), FileMissingError);
    });
  }
}

test("parts that do not assemble to the file's digest are rejected (PHONE-090)", async () => {
  const store = storeOf(LAYOUTS.chunks());
  await assert.rejects(load(store, { ...file, sha256: FILE.sha256 }), /assembled parts do not match/);
  assert.equal(await store.record(FILE.sha256), undefined);
});

test("only the files in use stay in memory, with their parts", async () => {
  const files = new Files(storeOf(LAYOUTS.chunks()));
  await files.open(file.sha256);
  const next = { sha256: "next", parts: { ...file.parts, rest: "other" } };
  assert.deepEqual([await files.retain([{ sha256: file.sha256 }]), await files.retain([next]), await files.retain([])], [0, rest.length, stable.length]);
});

test("a file in memory is downloaded once, and stored again after its eviction", async (t) => {
  const [files, requested] = [new Files(storeOf()), serve(t, CONTENT)];
  await Promise.all([files.load(FILE, SOURCE), files.load(FILE, SOURCE)]);
  await files.store.delete(FILE.sha256);
  await files.load(FILE, SOURCE);
  assert.deepEqual([await load(files.store), requested.length], [CONTENT, 1]);
});

test("a reconnection restarts a stalled transfer, and gives a repeated upload more time", async (t) => {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  let signal;
  t.mock.method(globalThis, "fetch", (_, options) => new Promise((_, reject) => (signal = options.signal).addEventListener("abort", reject)));
  const upload = () => SOURCE.bridge.upload(["t", 1], "update", CONTENT);
  for (const [start, waitMs] of [[() => SOURCE.bridge.download(FILE, 0), 3000], [upload, 3000], [upload, 12_000]]) {
    const transfer = start();
    for (const ms of [waitMs - 1, 1]) {
      assert.ok(!signal.aborted);
      restartStalledTransfers();
      t.mock.timers.tick(ms);
    }
    assert.ok(signal.aborted);
    await assert.rejects(transfer, BridgeUnavailableError);
  }
});

test("a guest reads any range across chunks", () => {
  const input = new InputFile(["012", "", "3", "456789"].map(utf8));
  for (let offset = 11; offset >= 0; offset--) {
    for (let size = 0; size < 12; size++) assert.deepEqual(input.read(offset, size), utf8("0123456789".slice(offset, offset + size)));
  }
});
