// Detects that the browser ended the tab during a task, and prevents a loop of crashes (PHONE-096).

import { TaskError } from "./errors.js";

/** @import { PhoneTask } from "../types.js" */

const KEY = "roost-running";
const MAX_CRASHES = 2;
const REFUSAL_MS = 3_600_000;
const REFUSAL = "the browser ended the page twice during this work, probably for lack of memory; use a smaller model, or close other apps and try again in an hour";
export const CRASH_NOTICE = "The browser closed this page during a task, probably because it ran out of memory. Close other tabs and apps before you start again.";

export class CrashGuard {
  /** @param {Pick<Storage, "getItem" | "setItem" | "removeItem">} storage synchronous, so that a closing page can still write */
  constructor(storage) {
    this.storage = storage;
    this.state = { work: "", crashes: 0, startedMs: 0, isRunning: false };
    try {
      Object.assign(this.state, JSON.parse(storage.getItem(KEY) ?? "{}"));
    } catch {
      // A damaged record counts as no crash.
    }
    /** Whether the previous page ended during a task. */
    this.hasCrashed = this.state.isRunning;
    if (this.hasCrashed) this.save({ crashes: this.state.crashes + 1, isRunning: false });
  }

  /** @param {Partial<CrashGuard["state"]>} changes */
  save(changes) {
    Object.assign(this.state, changes);
    try {
      this.storage.setItem(KEY, JSON.stringify(this.state));
    } catch {
      // Full storage must not fail a task.
    }
  }

  /** Record a task's start. Throw TaskError if it, or another round of its model, keeps crashing. @param {PhoneTask} task @param {number} atMs */
  start(task, atMs) {
    const work = task.env.MODEL_URI?.replace(/_v\d+\b.*$/, "") ?? task.task_id;
    const crashes = work === this.state.work && atMs - this.state.startedMs < REFUSAL_MS ? this.state.crashes : 0;
    if (crashes >= MAX_CRASHES) throw new TaskError("memory_limit", REFUSAL);
    this.save({ work, crashes, startedMs: atMs, isRunning: true });
  }

  /** Record that no task is running. */
  stop() {
    if (this.state.isRunning) this.save({ isRunning: false });
  }

  /** Forget earlier crashes. */
  reset() {
    Object.assign(this.state, { crashes: 0, isRunning: false });
    this.storage.removeItem(KEY);
  }
}
