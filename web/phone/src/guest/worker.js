// Web Worker that downloads and holds files, and runs guests on them. The page uses it through worker_client.js.

import { sha256 } from "@noble/hashes/sha2.js";

import { Bridge } from "../phone/bridge.js";
import { ChunkStore } from "../phone/chunk_store.js";
import { Database } from "../phone/database.js";
import { BridgeUnavailableError } from "../phone/errors.js";
import { Files, previewOf } from "../phone/files.js";
import { restartStalledTransfers } from "../phone/request.js";
import { hex } from "../sums/bytes.js";
import { mayUseSimd } from "./memory_growth.js";
import { concat } from "./output.js";
import { ReusableGuest } from "./reused_memory.js";
import { runGuest } from "./run.js";

/** @import { EngineSettings, GuestRun, Progress, WorkerRequest } from "../types.js" */
/** @import { FileName } from "./worker_client.js" */

/** @typedef {(message: object, transfer?: Transferable[]) => void} Reply */

const PROGRESS_INTERVAL_MS = 100;
/** Browsers collect garbage late, so the Worker is replaced after this much of dropped files and other guests' memory. */
const MAX_GARBAGE_BYTES = 64 * 2 ** 20;
const NEEDS_SIMD = "this phone has no working WebAssembly SIMD; use the training guest of the phone's Roost release, or build the program without SIMD";

const files = new Files(new ChunkStore(new Database("relaxed")));
/** @type {EngineSettings} */
let engine = { ownGuests: [], scalarBuilds: null };
/** @type {Map<string, ReusableGuest>} by digest */
const compiledGuests = new Map();
/** @type {WebAssembly.Memory | undefined} */
let memory;
/** @type {Promise<void> | undefined} */
let migration;
let garbageBytes = 0;

/** @param {{ data: (WorkerRequest & { id: number, inUse: FileName[], engine?: EngineSettings }) | { reconnected: true } }} event */
self.onmessage = async ({ data }) => {
  if ("reconnected" in data) return restartStalledTransfers();
  /** @type {Reply} */
  const reply = (message, transfer = []) => self.postMessage({ ...message, id: data.id, shouldRetire: garbageBytes > MAX_GARBAGE_BYTES }, { transfer });
  try {
    engine = data.engine ?? engine;
    const droppedBytes = await files.retain(data.inUse);
    garbageBytes += droppedBytes;
    if ("image" in data) return await run(data, reply);
    const bytes = await readFile(data, reply);
    reply({ bytes }, [bytes.buffer]);
  } catch (/** @type {any} */ error) {
    reply({ error: { message: error.message, refusal: error.refusal, isTemporary: error instanceof BridgeUnavailableError } });
  }
};

/** @param {Exclude<WorkerRequest, GuestRun>} request @param {Reply} reply */
async function readFile(request, reply) {
  await (migration ??= files.store.migrate());
  if ("preview" in request) return files.preview(await files.describe(request.preview), null);
  const source = { bridge: new Bridge(request.credentials), onDownloaded: (/** @type {number} */ downloaded) => reply({ downloaded }) };
  if (request.target === "storage") return files.preview(request.load, source);
  const chunks = await files.load(request.load, source);
  return request.target === "page" ? concat(chunks) : previewOf(chunks, request.load.size);
}

/** @param {GuestRun} data @param {Reply} reply */
async function run(data, reply) {
  for (const input of data.inputs) if (input.sha256) input.chunks = await files.open(input.sha256);
  const digest = hex(sha256(data.image));
  data.image = engine.scalarBuilds?.[digest] ?? data.image;
  if (engine.ownGuests.includes(digest) && !compiledGuests.has(digest)) {
    compiledGuests.set(digest, new ReusableGuest(data.image, (memory ??= new WebAssembly.Memory({ initial: 1 }))));
  }
  const reusable = compiledGuests.get(digest);
  if (!reusable && engine.scalarBuilds !== null && mayUseSimd(data.image)) return reply({ end: { reason: "image_refused", message: NEEDS_SIMD }, outputs: [] });
  let lastSentMs = -Infinity;
  /** @type {Progress | null} */
  let pending = null;
  const sendProgress = (/** @type {Progress} */ progress) => {
    reply({ progress });
    lastSentMs = performance.now();
    pending = null;
  };
  const result = await runGuest(data, {
    onStarted: () => reply({ began: true }),
    onProgress: (progress) => {
      if (performance.now() - lastSentMs >= PROGRESS_INTERVAL_MS) sendProgress(progress);
      else pending = progress;
    },
  }, reusable);
  if (!reusable) garbageBytes += (result.end.usage?.memory_mb ?? 0) * 2 ** 20;
  if (pending !== null) sendProgress(pending);
  reply(result, [...new Set([...result.outputs, ...(result.cache ?? [])].map(({ bytes }) => bytes.buffer))]);
}
