// Runs a guest under WASI preview 1, in the sandbox defined by specs/guest.md (GUEST-001 to GUEST-025).

import { ConsoleStdout, Directory, File, OpenFile, WASI } from "@bjorn3/browser_wasi_shim";

import { OutFile, OutFolder, ReadOnlyFolder, directorySize } from "./filesystem.js";
import { InputFile } from "./input_file.js";
import { refusedPages, instrumentGrowth } from "./memory_growth.js";
import { limitMemory } from "./memory_limit.js";
import { LimitExceededError, Output } from "./output.js";
import { memoryBytes } from "./reused_memory.js";

/** @import { ReusableGuest } from "./reused_memory.js" */
/** @import { Bytes, EndEvent, GuestFile, GuestResult, GuestRun, NamedBytes, Progress } from "../types.js" */

const WASI_MODULE = "wasi_snapshot_preview1";
const MAX_CAUSE_BYTES = 4096;
const MIB = 2 ** 20;
const PAGE = 65536;
const CACHE_MB = 128;
const MAX_RERUNS = 3;
/** Half of the device's memory. Safari does not report it, so assume the 2 GiB of the oldest supported iPhones. */
const GRANTABLE_MB = Math.min(4096, 512 * (/** @type {any} */ (globalThis.navigator)?.deviceMemory ?? 2));

/** @param {GuestFile[]} files */
const readOnly = (files) => new Map(files.map(({ name, bytes, chunks = [] }) => [name, new InputFile(bytes ? [bytes] : chunks)]));

/**
 * Return the reason why a module is not a valid guest, or null.
 * @param {WebAssembly.Module} module
 */
function validateModule(module) {
  const foreignImport = WebAssembly.Module.imports(module).find((entry) => entry.module !== WASI_MODULE);
  if (foreignImport) return `the module imports ${foreignImport.module}.${foreignImport.name}; a guest may import only ${WASI_MODULE}`;
  const starts = WebAssembly.Module.exports(module).some((entry) => entry.name === "_start" && entry.kind === "function");
  return starts ? null : "the module does not export _start; build it as a WASI command";
}

/**
 * @param {string} reason
 * @param {unknown} cause
 * @returns {GuestResult}
 */
const failed = (reason, cause) => ({
  end: { reason, message: String(cause instanceof Error ? cause.message : cause) },
  outputs: [],
});

/** A single execution of a guest. */
class Run {
  /**
   * @param {GuestRun} run
   * @param {(progress: Progress) => void} onProgress
   * @param {boolean} isReused whether the guest runs in a reused memory
   */
  constructor(run, onProgress, isReused = false) {
    this.isReused = isReused;
    this.run = run;
    this.output = new Output(run.limits.stdout_mb, onProgress);
    /** @type {Map<string, any>} */
    this.out = new Map();
    /** @type {Map<string, any>} */
    this.cache = new Map(run.cache?.map(({ name, bytes }) => [name, new OutFile(bytes)]));
    const print = (/** @type {"stdout" | "stderr"} */ stream) =>
      new ConsoleStdout((chunk) => this.output.append(stream, /** @type {Bytes} */ (chunk)));
    const mounts = run.mounts.map(({ name, files }) => [name, new Directory(readOnly(files))]);
    const env = Object.entries(run.env).map(([name, value]) => `${name}=${value}`);
    this.wasi = new WASI([run.name, ...run.args], env, [
      new OpenFile(new File([])),
      print("stdout"),
      print("stderr"),
      new ReadOnlyFolder("/in", readOnly(run.inputs)),
      new ReadOnlyFolder("/data", new Map(/** @type {any} */ (mounts))),
      new OutFolder("/out", this.out),
      ...(run.cache ? [new OutFolder("/cache", this.cache)] : []),
    ], { debug: false });
  }

  /** Return the module's imports: the shim's functions, with output limits and one bug fix. */
  imports() {
    const { wasi } = this;
    const shim = wasi.wasiImport;
    const view = () => new DataView(/** @type {any} */ (wasi).inst.exports.memory.buffer);
    const guarded = (/** @type {string} */ name) => (/** @type {any[]} */ ...args) => {
      const result = shim[name](...args);
      if (directorySize(this.out) > this.run.limits.out_mb * MIB) {
        throw new LimitExceededError("output_limit", `the task wrote more than ${this.run.limits.out_mb} MiB to /out`);
      }
      if (directorySize(this.cache) > CACHE_MB * MIB) throw new LimitExceededError("output_limit", `the task wrote more than ${CACHE_MB} MiB to /cache`);
      return result;
    };
    return {
      ...shim,
      // The shim counts UTF-16 code units here, but writes UTF-8.
      args_sizes_get(/** @type {number} */ count, /** @type {number} */ size) {
        const bytes = wasi.args.map((arg) => new TextEncoder().encode(arg).length + 1);
        view().setUint32(count, bytes.length, true);
        view().setUint32(size, bytes.reduce((sum, length) => sum + length, 0), true);
        return 0;
      },
      fd_write: guarded("fd_write"),
      fd_pwrite: guarded("fd_pwrite"),
      fd_allocate: guarded("fd_allocate"),
      fd_filestat_set_size: guarded("fd_filestat_set_size"),
    };
  }

  /** @param {WebAssembly.Instance} instance */
  execute(instance) {
    const startMs = performance.now();
    /** @type {EndEvent} */
    let end;
    try {
      const code = this.wasi.start(/** @type {any} */ (instance));
      end = code === 0 ? { reason: null, exit_code: 0 } : this.exitFailure(code);
    } catch (error) {
      const reason = error instanceof LimitExceededError ? error.reason : "trap";
      end = { reason, message: error instanceof Error ? error.message : String(error) };
    }
    end = this.detectMemoryLimit(end, instance);
    const usage = {
      wall_s: (performance.now() - startMs) / 1000,
      memory_mb: memoryBytes(instance, this.isReused) / MIB,
      out_bytes: directorySize(this.out),
    };
    const tail = this.output.tail();
    const result = this.collect({ ...end, usage, ...(tail && { stderr_tail: tail }) });
    if (!this.run.cache || end.reason === "output_limit") return result;
    const files = [...this.cache].filter(([, entry]) => entry instanceof File);
    return { ...result, cache: files.map(([name, file]) => ({ name, bytes: file.data.slice() })) };
  }

  /**
   * Report a failure as memory_limit if it followed a failed memory.grow.
   * @param {EndEvent} end
   * @param {WebAssembly.Instance} instance
   * @returns {EndEvent}
   */
  detectMemoryLimit(end, instance) {
    const pages = refusedPages(instance);
    if (!pages || (end.reason !== "exit_code" && end.reason !== "trap")) return end;
    const requestedMb = ((memoryBytes(instance, this.isReused) + pages * PAGE) / MIB).toFixed(1);
    const limit = this.run.limits.memory_mb;
    const message = `the task requested ${requestedMb} MiB of memory, its limit is ${limit}: raise memory_mb`;
    return { ...end, reason: "memory_limit", message };
  }

  /** @param {number} code @returns {EndEvent} */
  exitFailure(code) {
    return { reason: "exit_code", exit_code: code, message: `it ended with exit code ${code}` };
  }

  /**
   * Collect the outputs: files in /out, or stdout for a missing file (GUEST-021).
   * @param {EndEvent} end
   * @returns {GuestResult}
   */
  collect(end) {
    if (end.reason !== null) {
      const cause = this.out.get("private-cause"); // it may quote a sample, so only the owner sees it
      return { end, outputs: [], ...(cause instanceof File && { privateCause: new TextDecoder().decode(cause.data.subarray(0, MAX_CAUSE_BYTES)).trim() }) };
    }
    const stdout = this.output.stdout();
    /** @type {NamedBytes[]} */
    const outputs = [];
    const missing = [];
    for (const name of this.run.outputs) {
      const file = this.out.get(name);
      if (file instanceof File) outputs.push({ name, bytes: /** @type {Bytes} */ (file.data.slice()) });
      else if (stdout.length > 0) outputs.push({ name, bytes: stdout.slice() });
      else missing.push(name);
    }
    if (missing.length === 0) return { end, outputs };
    const message = `the task succeeded but did not write ${missing.join(", ")} or print to stdout`;
    return { end: { ...end, reason: "output_missing", message }, outputs: [] };
  }
}

/**
 * Run a guest to completion. With automatic limits, run it again with the memory that it requests (GUEST-039).
 * @param {GuestRun} request
 * @param {{ onStarted: () => void, onProgress: (progress: Progress) => void }} listeners
 * @param {ReusableGuest} [reusable] the compiled image, if it is one of Roost's own guests
 * @returns {Promise<GuestResult>}
 */
export async function runGuest(request, { onStarted, onProgress }, reusable) {
  for (let { limits } = request, reruns = 0; ; reruns++) {
    let requestedMb = 0;
    const intercept = (/** @type {Progress} */ progress) => {
      if (limits.auto && progress.event === "memory_requested" && Number.isSafeInteger(progress.memory_mb)) requestedMb = progress.memory_mb;
      else onProgress(progress);
    };
    const [run, listeners] = [{ ...request, limits }, { onStarted, onProgress: intercept }];
    const result = reusable?.fits(limits.memory_mb) ? runReused(run, listeners, reusable) : runOnce(run, listeners);
    if (result.end.reason === null || requestedMb <= limits.memory_mb || reruns === MAX_RERUNS) return result;
    if (GRANTABLE_MB <= limits.memory_mb) {
      const message = `the task needs about ${requestedMb} MiB of memory, but this phone allows ${limits.memory_mb}: reduce the work, or use a device with more memory`;
      return { ...result, end: { ...result.end, reason: "memory_limit", message } };
    }
    limits = { ...limits, memory_mb: Math.min(requestedMb, GRANTABLE_MB) };
  }
}

/**
 * @param {GuestRun} request
 * @param {{ onStarted: () => void, onProgress: (progress: Progress) => void }} tell
 * @returns {GuestResult}
 */
function runOnce(request, { onStarted: onBegan, onProgress }) {
  let image;
  try {
    image = instrumentGrowth(limitMemory(request.image, request.limits.memory_mb));
  } catch (error) {
    return failed("memory_limit", error);
  }
  const run = new Run(request, onProgress);
  let instance;
  try {
    // In a Worker of WebKit, the promises of `compile` and `instantiate` may never settle.
    const module = new WebAssembly.Module(image);
    const problem = validateModule(module);
    if (problem !== null) return failed("image_refused", problem);
    instance = new WebAssembly.Instance(module, { [WASI_MODULE]: run.imports() });
  } catch (error) {
    return failed("image_refused", error);
  }
  onBegan();
  return run.execute(instance);
}

/**
 * @param {GuestRun} request
 * @param {{ onStarted: () => void, onProgress: (progress: Progress) => void }} listeners
 * @param {ReusableGuest} guest
 */
function runReused(request, { onStarted, onProgress }, guest) {
  const run = new Run(request, onProgress, true);
  onStarted();
  return guest.run({ [WASI_MODULE]: run.imports() }, request.limits.memory_mb, (instance) => run.execute(instance));
}
