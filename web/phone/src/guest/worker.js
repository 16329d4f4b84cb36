// Web Worker that downloads and holds files, and runs guests on them. The page uses it through worker_client.js.

import { sha256 } from "@noble/hashes/sha2.js";
import { bytesToHex } from "@noble/hashes/utils.js";

import { Bridge } from "../phone/bridge.js";
import { ChunkStore } from "../phone/chunk_store.js";
import { Database } from "../phone/database.js";
import { BridgeUnavailableError } from "../phone/errors.js";
import { Files, previewOf } from "../phone/files.js";
import { mayUseSimd } from "./memory_growth.js";
import { concat } from "./output.js";
import { runGuest } from "./run.js";

/** @import { Bytes, GuestRun, Progress, WorkerRequest } from "../types.js" */

const PROGRESS_INTERVAL_MS = 100;
const NEEDS_SIMD = "this phone has no working WebAssembly SIMD; use the training guest of the phone's Roost release, or build the program without SIMD";

/** @type {Record<string, Bytes> | null} replacements by digest; null unless SIMD failed the self-test (engine.js) */
let scalarBuilds = null;
const files = new Files(new ChunkStore(new Database("relaxed")));

/** @param {{ data: WorkerRequest | { scalarBuilds: Record<string, Bytes> } }} event */
self.onmessage = async ({ data }) => {
  try {
    if ("scalarBuilds" in data) scalarBuilds = data.scalarBuilds;
    else if ("image" in data) await run(data);
    else {
      const bytes = await readFile(data);
      self.postMessage({ bytes }, { transfer: [bytes.buffer] });
    }
  } catch (/** @type {any} */ error) {
    self.postMessage({ error: { message: error.message, refusal: error.refusal, isTemporary: error instanceof BridgeUnavailableError } });
  }
};

/** @param {Exclude<WorkerRequest, GuestRun>} request */
async function readFile(request) {
  if (files.opened.size === 0) await files.store.migrate();
  if ("preview" in request) return files.preview(await files.describe(request.preview), null);
  const source = { bridge: new Bridge(request.credentials), onDownloaded: (/** @type {number} */ downloaded) => self.postMessage({ downloaded }) };
  if (request.target === "storage") return files.preview(request.load, source);
  const chunks = await files.load(request.load, source);
  return request.target === "page" ? concat(chunks) : previewOf(chunks, request.load.size);
}

/** @param {GuestRun} data */
async function run(data) {
  for (const input of data.inputs) if (input.sha256) input.chunks = await files.open(input.sha256);
  if (scalarBuilds !== null) {
    data.image = scalarBuilds[bytesToHex(sha256(data.image))] ?? data.image;
    if (mayUseSimd(data.image)) return self.postMessage({ end: { reason: "image_refused", message: NEEDS_SIMD }, outputs: [] });
  }
  let lastSentMs = -Infinity;
  /** @type {Progress | null} */
  let pending = null;
  const sendProgress = (/** @type {Progress} */ progress) => {
    self.postMessage({ progress });
    lastSentMs = performance.now();
    pending = null;
  };
  const result = await runGuest(data, {
    onStarted: () => self.postMessage({ began: true }),
    onProgress: (progress) => {
      if (performance.now() - lastSentMs >= PROGRESS_INTERVAL_MS) sendProgress(progress);
      else pending = progress;
    },
  });
  if (pending !== null) sendProgress(pending);
  self.postMessage(result, { transfer: [...new Set([...result.outputs, ...(result.cache ?? [])].map(({ bytes }) => bytes.buffer))] });
}
