// Runs the guest's `predict` command for the page itself. The guest gets no mount, and its output stays on the phone.

import { batchFile } from "../media/data_folder.js";
import { WorkerClient } from "./worker_client.js";

/** @import { Batch } from "../media/data_folder.js" */
/** @import { GuestPrediction } from "../media/prediction.js" */
/** @import { Bytes, GuestResult, GuestRun } from "../types.js" */

const TIMEOUT_MS = 30_000;
const TOP = "20"; // more than are shown, because some tokens have no name
/** Browsers free a finished guest's memory late, so the Worker is replaced once its guests have used this much. */
const MAX_USED_MB = 64;
const LIMITS = { memory_mb: 512, wall_s: null, out_mb: 16, stdout_mb: 1, auto: true };

/** The guest failed; the message gives the reason. */
export class PredictionError extends Error {}

export class Predictor {
  /** @param {() => Worker} makeWorker */
  constructor(makeWorker) {
    this.worker = new WorkerClient(makeWorker);
    /** The total memory of the guests that the current Worker has run. */
    this.usedMb = 0;
  }

  /**
   * Return one prediction per sample. Do not call it again before it has settled.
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
  async run(request) {
    const result = await this.worker.run(request, TIMEOUT_MS).catch((error) => {
      this.worker.close();
      throw new PredictionError(error.message);
    });
    this.usedMb += result.end.usage?.memory_mb ?? 0;
    if (this.usedMb > MAX_USED_MB) {
      this.worker.close();
      this.usedMb = 0;
    }
    return result;
  }
}
