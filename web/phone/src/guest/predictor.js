// Runs the guest's `predict` command for the page itself. The guest gets no mount, and its output stays on the phone.

import { batchFile } from "../media/data_folder.js";

/** @import { Batch } from "../media/data_folder.js" */
/** @import { GuestPrediction } from "../media/prediction.js" */
/** @import { Bytes, GuestResult, GuestRun } from "../types.js" */
/** @import { WorkerClient } from "./worker_client.js" */

const TIMEOUT_MS = 30_000;
const TOP = "20"; // more than are shown, because some tokens have no name
const LIMITS = { memory_mb: 512, wall_s: null, out_mb: 16, stdout_mb: 1, auto: true };

/** The guest failed; the message gives the reason. */
export class PredictionError extends Error {}

export class Predictor {
  /** @param {WorkerClient} worker */
  constructor(worker) {
    this.worker = worker;
  }

  /**
   * Return one prediction per sample. It waits for a running guest.
   * @param {{ guest: Bytes, sha256: string }} model
   * @param {Batch} batch
   * @param {boolean} isRaw return the outputs of the batch's only sample as `values`
   * @returns {Promise<GuestPrediction[]>}
   */
  async predict({ guest, sha256 }, batch, isRaw = false) {
    const inputs = [{ name: "model", sha256 }, { name: "x", bytes: batchFile(batch) }];
    const { end, outputs } = await this.run({ image: guest, name: "guest", args: ["predict", isRaw ? "raw" : TOP], env: {}, inputs, mounts: [], outputs: ["predictions"], limits: LIMITS });
    if (end.reason !== null) throw new PredictionError(end.stderr_tail?.replace(/^error: /, "") ?? end.message);
    if (isRaw) return [{ values: [...new Float32Array(outputs[0].bytes.buffer)] }];
    return new TextDecoder().decode(outputs[0].bytes).trim().split("\n").map((line) => JSON.parse(line));
  }

  /** @param {GuestRun} request @returns {Promise<GuestResult>} */
  run(request) {
    const files = request.inputs.flatMap(({ sha256 }) => (sha256 ? [{ sha256 }] : []));
    return this.worker.use(files, (lease) => lease.run(request, TIMEOUT_MS)).catch((error) => Promise.reject(new PredictionError(error.message)));
  }
}
