// One attempt of a task: its use of the Worker, its time limit and its progress reports.

import { GuestTimeoutError } from "../guest/worker_client.js";

/** @import { TaskRunnerDeps } from "./task_runner.js" */
/** @import { Admission, AttemptKey, GuestResult, GuestRun, PhoneFile, Progress } from "../types.js" */

const PROGRESS_INTERVAL_MS = 1000;

/** A task attempt in progress. */
export class Attempt {
  /** @param {TaskRunnerDeps} deps @param {AttemptKey} key @param {PhoneFile[]} files @param {boolean} isQuiet whether to withhold progress reports */
  constructor(deps, key, files, isQuiet) {
    this.deps = deps;
    this.key = key;
    this.isQuiet = isQuiet;
    this.stopped = false;
    this.began = false;
    this.lastReportMs = -Infinity;
    /** @type {Progress | null} */
    this.lastProgress = null;
    /** @type {(() => void)[]} */
    this.stopCallbacks = [];
    this.worker = deps.worker.lease(files);
    /** The size of the remaining downloads. */
    this.bytesLeft = 0;
    /** @type {Admission} */
    this.admission = { purposes: null, agreed: [] };
    deps.onProgress(null);
  }

  /** @param {string} type @param {object} fields */
  emit(type, fields) {
    if (!this.stopped) this.deps.post(type, { key: this.key, ...fields });
  }

  stop() {
    this.stopped = true;
    this.worker.close();
    for (const end of this.stopCallbacks) end();
  }

  /** @param {number} ms @returns {Promise<void>} */
  wait(ms) {
    return new Promise((resolve) => {
      setTimeout(resolve, ms);
      this.stopCallbacks.push(resolve);
    });
  }

  /** @param {Progress} progress */
  progressed(progress) {
    this.lastProgress = progress;
    this.deps.onProgress(progress);
    const now = this.deps.now();
    if (this.isQuiet || now - this.lastReportMs < PROGRESS_INTERVAL_MS) return;
    this.lastReportMs = now;
    this.emit("progressed", { progress });
  }

  /**
   * Run a guest in the Worker.
   * @param {GuestRun} guestRun
   * @param {number} wallMs
   * @returns {Promise<GuestResult | null>} null if stopped
   */
  async runGuest(guestRun, wallMs) {
    if (this.stopped) return null;
    try {
      return await this.worker.run(guestRun, wallMs, ({ progress }) => {
        if (progress) return this.progressed(progress);
        if (this.began) return;
        this.began = true;
        this.emit("began", {});
      });
    } catch (/** @type {any} */ error) {
      const end = error instanceof GuestTimeoutError ? { reason: "time_limit", message: "the program exceeded its time limit" } : { reason: "internal", message: error.message };
      return this.stopped ? null : { end, outputs: [] };
    }
  }
}
