// The page's side of a Worker (worker.js). Closing it stops a guest or a download, and frees all of its memory.

import { BridgeUnavailableError, RequestRejectedError } from "../phone/errors.js";

/** @import { Bytes, Credentials, GuestResult, GuestRun, LoadTarget, PhoneFile, Progress, WorkerRequest } from "../types.js" */

/** @typedef {(event: { began?: true, progress?: Progress, downloaded?: number }) => void} Listener */

/** Sends one request at a time, and starts a Worker when it needs one. */
export class WorkerClient {
  /** @param {() => Worker} makeWorker */
  constructor(makeWorker) {
    this.makeWorker = makeWorker;
    /** @type {Worker | null} */
    this.worker = null;
    /** @type {(error: Error) => void} */
    this.rejectRequest = () => {};
  }

  /** Terminate the Worker. @param {Error} error rejects the current request */
  close(error = new Error("the Worker was stopped")) {
    this.worker?.terminate();
    this.worker = null;
    this.rejectRequest(error);
  }

  /** @param {WorkerRequest} request @param {Listener} [listener] @returns {Promise<any>} */
  send(request, listener) {
    return new Promise((resolve, reject) => {
      const worker = (this.worker ??= this.makeWorker());
      this.rejectRequest = reject;
      worker.onerror = (event) => this.close(new Error(event.message || "the Worker crashed"));
      worker.onmessage = ({ data }) => {
        if (data.error) reject(decodeError(data.error));
        else if ("end" in data || "bytes" in data) resolve(data);
        else if (this.worker === worker) listener?.(data);
      };
      worker.postMessage(request);
    });
  }

  /**
   * Make the Worker load a file, downloading what is not stored.
   * @param {PhoneFile} file
   * @param {Credentials} credentials
   * @param {LoadTarget} target
   * @param {(bytes: number) => void} onDownloaded
   * @returns {Promise<Bytes>}
   */
  async load(file, credentials, target, onDownloaded) {
    return (await this.send({ load: file, credentials, target }, ({ downloaded = 0 }) => onDownloaded(downloaded))).bytes;
  }

  /** Return a stored file's preview. @param {string} sha256 @returns {Promise<Bytes>} */
  async preview(sha256) {
    return (await this.send({ preview: sha256 })).bytes;
  }

  /** Run a guest. A timeout or a crash closes the Worker. @param {GuestRun} run @param {number} wallMs @param {Listener} [listener] @returns {Promise<GuestResult>} */
  run(run, wallMs, listener) {
    const timer = setTimeout(() => this.close(new GuestTimeoutError(`timed out after ${wallMs / 1000} s`)), Math.min(wallMs, 2 ** 31 - 1));
    return this.send(run, listener).finally(() => clearTimeout(timer));
  }
}

/** Workers that each last for one step. */
export class TemporaryWorkers {
  /** @param {() => Worker} makeWorker */
  constructor(makeWorker) {
    this.makeWorker = makeWorker;
    /** @type {Set<WorkerClient>} */
    this.active = new Set();
  }

  /** @template T @param {(worker: WorkerClient) => Promise<T>} step */
  async use(step) {
    const worker = new WorkerClient(this.makeWorker);
    this.active.add(worker);
    try {
      return await step(worker);
    } finally {
      worker.close();
      this.active.delete(worker);
    }
  }
}

export class GuestTimeoutError extends Error {}

/** @param {{ message: string, refusal?: string, isTemporary: boolean }} error */
function decodeError({ message, refusal, isTemporary }) {
  if (isTemporary) return new BridgeUnavailableError(message);
  return refusal === undefined ? new Error(message) : new RequestRejectedError(refusal, message);
}
