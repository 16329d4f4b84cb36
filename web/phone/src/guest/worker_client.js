// The page's side of the Worker (worker.js), which tasks, predictions and model updates share (PHONE-094).

import { BridgeUnavailableError, RequestRejectedError } from "../phone/errors.js";

/** @import { Bytes, Credentials, EngineSettings, GuestResult, GuestRun, LoadTarget, PhoneFile, Progress, WorkerRequest } from "../types.js" */

/** @typedef {(event: { began?: true, progress?: Progress, downloaded?: number }) => void} Listener */
/** @typedef {Pick<PhoneFile, "sha256" | "parts">} FileName */
/**
 * @typedef {object} Call a request that awaits its reply
 * @property {WorkerLease} lease
 * @property {WorkerRequest} request
 * @property {(reply: any) => void} resolve
 * @property {(error: Error) => void} reject
 * @property {Listener} [listener]
 * @property {number} [wallMs] a guest's time limit
 * @property {boolean} [isSent]
 * @property {any} [timer]
 */

export class GuestTimeoutError extends Error {}

/** Keeps one Worker for as long as it can, because WebKit does not return all the memory of a terminated one. */
export class WorkerClient {
  /** @param {() => Worker} makeWorker @param {() => EngineSettings} [engineSettings] */
  constructor(makeWorker, engineSettings) {
    this.makeWorker = makeWorker;
    this.engineSettings = engineSettings;
    /** @type {Worker | null} */
    this.worker = null;
    /** @type {Set<WorkerLease>} */
    this.leases = new Set();
    /** @type {Map<number, Call>} */
    this.calls = new Map();
    this.nextId = 0;
    this.hasSettings = false;
    /** Whether the Worker is terminated once nothing uses it. */
    this.isRetiring = false;
  }

  /** Start using the Worker. @param {FileName[]} files stay in its memory, once loaded, until the lease is closed */
  lease(files) {
    const lease = new WorkerLease(this, files);
    this.leases.add(lease);
    return lease;
  }

  /** Use the Worker for one step. @template T @param {FileName[]} files @param {(lease: WorkerLease) => Promise<T>} step */
  use(files, step) {
    const lease = this.lease(files);
    return step(lease).finally(() => lease.close());
  }

  /** Terminate the Worker. @param {Error} error rejects all requests */
  close(error = new Error("the Worker was stopped")) {
    this.terminate();
    for (const call of this.calls.values()) call.reject(error);
    this.calls.clear();
  }

  /** Free the Worker's memory once nothing uses it. */
  retire() {
    this.isRetiring = true;
    if (this.leases.size === 0) this.terminate();
  }

  restartStalledDownloads() {
    this.worker?.postMessage({ reconnected: true });
  }

  terminate() {
    this.worker?.terminate();
    [this.worker, this.hasSettings, this.isRetiring] = [null, false, false];
    for (const call of this.calls.values()) {
      clearTimeout(call.timer);
      call.isSent = false;
    }
  }

  /** Reject a lease's requests. If one has started, a new Worker repeats those of other leases. @param {WorkerLease} lease @param {Error} error */
  cancel(lease, error) {
    for (const [id, call] of this.calls) {
      if (call.lease !== lease) continue;
      if (call.isSent) this.terminate();
      this.calls.delete(id);
      call.reject(error);
    }
    this.sendWaiting();
  }

  /** @param {Omit<Call, "resolve" | "reject">} call @returns {Promise<any>} */
  call(call) {
    return new Promise((resolve, reject) => {
      this.calls.set(this.nextId++, { ...call, resolve, reject });
      this.sendWaiting();
    });
  }

  /** Send the waiting requests, but one guest at a time, so that waiting does not count toward a time limit. */
  sendWaiting() {
    let hasGuest = false;
    for (const [id, call] of this.calls) {
      const isGuest = "image" in call.request;
      try {
        if (!call.isSent && !(isGuest && hasGuest)) this.send(id, call);
        hasGuest ||= isGuest;
      } catch (/** @type {any} */ error) {
        this.calls.delete(id);
        call.reject(error);
      }
    }
  }

  /** @param {number} id @param {Call} call */
  send(id, call) {
    const { request, lease, wallMs } = call;
    const engine = "image" in request && !this.hasSettings ? this.engineSettings?.() : undefined;
    (this.worker ??= this.start()).postMessage({ ...request, id, engine, inUse: [...this.leases].flatMap(({ files }) => files) });
    this.hasSettings ||= engine !== undefined;
    call.isSent = true;
    if (wallMs === undefined) return;
    call.timer = setTimeout(() => this.cancel(lease, new GuestTimeoutError(`timed out after ${wallMs / 1000} s`)), Math.min(wallMs, 2 ** 31 - 1));
  }

  start() {
    const worker = this.makeWorker();
    worker.onerror = (event) => this.worker === worker && this.close(new Error(event.message || "the Worker crashed"));
    worker.onmessage = ({ data }) => this.worker === worker && this.receive(data);
    return worker;
  }

  /** @param {any} message */
  receive({ id, shouldRetire = false, ...reply }) {
    const call = this.calls.get(id);
    if (!call || !(reply.error || "end" in reply || "bytes" in reply)) return call?.listener?.(reply);
    this.isRetiring ||= shouldRetire;
    clearTimeout(call.timer);
    this.calls.delete(id);
    if (reply.error) call.reject(decodeError(reply.error));
    else call.resolve(reply);
    this.sendWaiting();
  }
}

/** The use of the Worker by one task, prediction or download. */
export class WorkerLease {
  /** @param {WorkerClient} client @param {FileName[]} files */
  constructor(client, files) {
    this.client = client;
    this.files = files;
  }

  /** Release the files, and stop a running guest or download. */
  close() {
    this.client.leases.delete(this);
    this.client.cancel(this, new Error("the Worker was stopped"));
    if (this.client.isRetiring) this.client.retire();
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
    return (await this.client.call({ lease: this, request: { load: file, credentials, target }, listener: ({ downloaded = 0 }) => onDownloaded(downloaded) })).bytes;
  }

  /** Return a stored file's preview. @param {string} sha256 @returns {Promise<Bytes>} */
  async preview(sha256) {
    return (await this.client.call({ lease: this, request: { preview: sha256 } })).bytes;
  }

  /** Run a guest. A timeout or a crash replaces the Worker. @param {GuestRun} request @param {number} wallMs @param {Listener} [listener] @returns {Promise<GuestResult>} */
  run(request, wallMs, listener) {
    return this.client.call({ lease: this, request, wallMs, listener });
  }
}

/** @param {{ message: string, refusal?: string, isTemporary: boolean }} error */
function decodeError({ message, refusal, isTemporary }) {
  if (isTemporary) return new BridgeUnavailableError(message);
  return refusal === undefined ? new Error(message) : new RequestRejectedError(refusal, message);
}
