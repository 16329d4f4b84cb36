// Task execution: downloads files, runs guests and uploads their outputs.

import { Attempt } from "./attempt.js";
import { withPurposes } from "./consents.js";
import { BridgeUnavailableError, TaskError, RequestRejectedError, OutputTooLargeError } from "./errors.js";
import { openMount, selectMounts } from "./mounts.js";

/** @import { WorkerClient } from "../guest/worker_client.js" */
/** @import { Bridge } from "./bridge.js" */
/** @import { Consents } from "./consents.js" */
/** @import { CrashGuard } from "./crash_guard.js" */
/** @import { SecureAggregation } from "./secure_aggregation.js" */
/** @import { Store } from "./store.js" */
/** @import { Bytes, Credentials, EndEvent, GuestResult, GuestRun, AttemptKey, LoadTarget, MountSource, NamedBytes, PhoneFile, PhoneSum, PhoneTask, Progress } from "../types.js" */

const RETRY_MS = 2000;

/**
 * The task runner's dependencies, injected so that tests can replace them.
 * @typedef {object} TaskRunnerDeps
 * @property {Pick<Bridge, "upload">} bridge
 * @property {Credentials} credentials for the Worker's downloads
 * @property {Pick<Consents, "admit" | "checkEnd" | "findWithdrawal">} consents
 * @property {Pick<CrashGuard, "start" | "stop" | "reset">} crashGuard
 * @property {Pick<Store, "files" | "derived" | "saveDerived" | "deletions" | "getResult" | "saveResult" | "deleteResult">} store
 * @property {Pick<SecureAggregation, "mask" | "maySubmit">} sums masks outputs for secure aggregation
 * @property {() => Promise<MountSource[]>} mounts the phone's data
 * @property {WorkerClient} worker
 * @property {() => number} now milliseconds
 * @property {(type: string, fields: object) => void} post sends an event to the state machine
 * @property {(progress: Progress | null) => void} onProgress called for every progress report, and with null until the guest starts
 * @property {(task: PhoneTask, image: Bytes, inputs: NamedBytes[]) => void} [onFetched] called before a task runs, with the inputs' previews
 * @property {(task: PhoneTask, outputs: NamedBytes[]) => void} onFinished called when a task succeeds
 */

/** @param {PhoneTask} task @returns {AttemptKey} */
const keyOf = (task) => [task.task_id, task.attempt];

/** @param {PhoneTask} task */
const filesOf = ({ image, inputs, sum }) => [image, ...inputs, ...(sum ? [sum.plan, sum.program] : [])];

export class TaskRunner {
  /** @param {TaskRunnerDeps} deps */
  constructor(deps) {
    this.deps = deps;
    /** @type {Attempt | null} */
    this.running = null;
    /** Starts the running task again. */
    this.restart = () => {};
    /** @type {Set<string>} */
    this.sending = new Set();
    /** Bytes downloaded since the counter was last reset. */
    this.fetched = 0;
    /** @type {string | undefined} the whole cause of the last guest's failure, which is never sent */
    this.privateCause = undefined;
  }

  /** Whether files are still being downloaded for the current task. */
  get isFetching() {
    return this.running !== null && !this.running.began;
  }

  /** The number of bytes that the current task has yet to download. */
  get bytesLeft() {
    return this.running?.bytesLeft ?? 0;
  }

  /**
   * Download, verify and run a task, stopping any previous one.
   * @param {PhoneTask} task
   * @param {number} wallMs
   */
  async work(task, wallMs) {
    this.halt();
    const run = new Attempt(this.deps, keyOf(task), filesOf(task), task.sum !== undefined);
    [this.running, this.privateCause] = [run, undefined];
    const untilMs = this.deps.now() + wallMs;
    this.restart = () => void this.work(task, untilMs - this.deps.now());
    try {
      await this.begin(run, task, wallMs);
    } catch (error) {
      run.emit("ended", toFailure(error));
    } finally {
      if (this.running === run) this.halt();
    }
  }

  /** Restart a task that relies on a withdrawn consent, so that the task is refused unless it can do without. */
  applyConsents() {
    if (this.running !== null && this.deps.consents.findWithdrawal(this.running.admission.agreed)) this.restart();
  }

  /** Stop the current task immediately. It emits no further events. */
  halt() {
    this.running?.stop();
    this.deps.crashGuard.stop();
    this.running = null;
  }

  /**
   * @param {Attempt} run
   * @param {PhoneTask} task
   * @param {number} wallMs
   */
  async begin(run, task, wallMs) {
    const stored = await this.deps.store.getResult(keyOf(task));
    if (stored && !this.deps.consents.findWithdrawal(stored.agreed)) {
      // The task finished before this page load, so submit the stored result.
      run.began = true;
      this.deps.onProgress(stored.progress);
      run.emit("began", {});
      run.emit("ended", stored.end);
      return;
    }
    if (run.stopped) return;
    this.deps.crashGuard.start(task, this.deps.now());
    const untilMs = this.deps.now() + wallMs;
    const { deletions } = this.deps.store;
    const guestRun = await this.prepare(run, task);
    if (guestRun === null) return;
    const ended = await this.runWithCache(run, task, guestRun, deletions, Math.min(wallMs, (task.limits.wall_s ?? Infinity) * 1000));
    const { purposes, agreed } = run.admission;
    if (ended && purposes !== null) this.deps.consents.checkEnd(ended.end);
    const { sum } = task;
    const end = sum && ended ? await this.mask(run, sum, ended, untilMs - this.deps.now()) : ended;
    if (end === null || run.stopped) return;
    run.worker.close();
    this.deps.crashGuard.reset();
    // Store the result before reporting it, because the page can close at any time.
    await this.deps.store.saveResult(keyOf(task), { ...end, progress: run.lastProgress, untilMs, ...(agreed.length > 0 && { agreed }) });
    if (end.end.reason === null) this.deps.onFinished(task, end.outputs);
    run.emit("ended", end.end);
  }

  /**
   * Run a guest with what the same guest derived from the same mounts before (PHONE-092).
   * @param {Attempt} run
   * @param {PhoneTask} task
   * @param {GuestRun} guestRun
   * @param {number} deletions the store's count before the mounts were read
   * @param {number} wallMs
   * @returns {Promise<GuestResult | null>} null if stopped
   */
  async runWithCache(run, task, guestRun, deletions, wallMs) {
    if (guestRun.mounts.length === 0) return run.runGuest(guestRun, wallMs);
    const key = [task.image.sha256, ...guestRun.mounts.map(({ name }) => name).sort()].join(" ");
    const cache = await this.deps.store.derived(key);
    const result = await run.runGuest({ ...guestRun, cache }, wallMs);
    if (result) this.privateCause = result.privateCause;
    if (result?.cache?.length) await this.deps.store.saveDerived(key, result.cache, deletions).catch(() => {});
    return result && { end: result.end, outputs: result.outputs };
  }

  /**
   * Mask a guest's result for secure aggregation.
   * @param {Attempt} run
   * @param {PhoneSum} sum
   * @param {GuestResult} ended
   * @param {number} wallMs
   * @returns {Promise<GuestResult | null>} null if stopped
   */
  async mask(run, sum, ended, wallMs) {
    const [plan, program] = [await this.get(run, sum.plan), await this.get(run, sum.program)];
    if (plan === null || program === null) return null;
    return this.deps.sums.mask(sum, { plan, program }, ended, (masks) => run.runGuest(masks, wallMs));
  }

  /**
   * @param {Attempt} run
   * @param {PhoneTask} task
   * @returns {Promise<GuestRun | null>} null if stopped
   */
  async prepare(run, task) {
    const sources = selectMounts(await this.deps.mounts(), task.mounts);
    const { args, limits, sum } = task;
    const sumFiles = sum ? [sum.plan, sum.program] : [];
    for (const file of filesOf(task)) run.bytesLeft += await this.deps.store.files.missingBytes(file);
    if (!run.stopped) this.deps.onProgress(null);
    const image = await this.get(run, task.image, { missingReason: "image_unavailable" });
    if (run.stopped || image === null) return null;
    if (sources.length > 0) run.admission = this.deps.consents.admit(image, task.env);
    /** @type {NamedBytes[]} */
    const previews = [];
    for (const file of task.inputs) {
      const bytes = await this.get(run, file, { target: "guest" });
      if (bytes !== null) previews.push({ name: file.name, bytes });
    }
    // Download these first, so that a failed download does not waste a run.
    for (const file of sumFiles) await this.get(run, file);
    if (run.stopped) return null;
    this.deps.onFetched?.(task, image, previews);
    const mounts = await Promise.all(sources.map((source) => openMount(source, previews)));
    if (run.stopped) return null;
    const inputs = task.inputs.map(({ name, sha256 }) => ({ name, sha256 }));
    const outputs = sum ? [...task.outputs, sum.file] : task.outputs;
    const env = withPurposes(task.env, run.admission.purposes);
    return { image, name: task.image.name, args, env, inputs, mounts, outputs, limits };
  }

  /**
   * Load a file into the Worker and return it or its preview, retrying network errors indefinitely.
   * @param {Attempt} run
   * @param {PhoneFile} file
   * @param {{ missingReason?: string, target?: LoadTarget }} [options] `missingReason` is the reason code if the bridge does not have the file
   * @returns {Promise<Bytes | null>} null if stopped
   */
  async get(run, file, { missingReason = "input_unavailable", target = "page" } = {}) {
    const onDownloaded = (/** @type {number} */ bytes) => {
      this.fetched += bytes;
      run.bytesLeft = Math.max(0, run.bytesLeft - bytes);
      this.deps.onProgress(run.lastProgress);
    };
    while (!run.stopped) {
      try {
        return await run.worker.load(file, this.deps.credentials, target, onDownloaded);
      } catch (error) {
        if (error instanceof RequestRejectedError) throw new TaskError(missingReason, error.message);
        if (!(error instanceof BridgeUnavailableError)) throw error;
        await run.wait(RETRY_MS);
      }
    }
    return null;
  }

  /**
   * Upload an attempt's outputs, unless an upload is already in progress.
   * @param {PhoneTask} task
   */
  async upload(task) {
    const key = keyOf(task);
    const name = key.join("#");
    if (this.sending.has(name)) return;
    this.sending.add(name);
    try {
      const stored = await this.deps.store.getResult(key);
      const masked = stored?.outputs.find(({ name }) => name === task.sum?.file);
      if (task.sum && masked && !(await this.deps.sums.maySubmit(task.sum, masked.bytes))) {
        const message = "this phone already submitted different values for this sum";
        this.deps.post("handed_in", { key, wanted: false, reason: "data_refused", message });
        return;
      }
      for (const output of stored?.outputs ?? []) {
        const withdrawal = this.deps.consents.findWithdrawal(stored?.agreed);
        if (withdrawal) return this.deps.post("handed_in", { key, wanted: false, ...toFailure(withdrawal) });
        await this.deps.bridge.upload(key, output.name, output.bytes);
      }
      this.deps.post("handed_in", { key, wanted: true });
    } catch (error) {
      if (error instanceof OutputTooLargeError) {
        const { message } = error;
        this.deps.post("handed_in", { key, wanted: false, reason: "output_too_large", message });
      } else if (error instanceof RequestRejectedError) this.deps.post("handed_in", { key, wanted: false });
      else this.deps.post("hand_in_delayed", { key });
    } finally {
      this.sending.delete(name);
    }
  }
}

/** @param {unknown} error @returns {EndEvent} */
function toFailure(error) {
  const message = error instanceof Error ? error.message : String(error);
  if (!(error instanceof TaskError)) return { reason: "internal", message };
  return { reason: error.reason, message, ...(error.code && { message_code: error.code }) };
}
