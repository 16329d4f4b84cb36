// HTTP client for the bridge (specs/phone.md).

import { BridgeUnavailableError, RequestRejectedError } from "./errors.js";
import { request, watchTransfer } from "./request.js";

/** @import { Bytes, Credentials, AttemptKey, FeedEntry, PhoneFile } from "../types.js" */

/** The size of one request. WebKit buffers a response in memory if it arrives faster than it is read. */
const RANGE_BYTES = 8 * 2 ** 20;
/** A request for the feed gets the time of a transfer that was aborted this often, because the bridge may be fetching the model. */
const FEED_BACKOFF = 3;
const UNKNOWN_DIGEST = "0".repeat(64);

/** The transfer that was last aborted as stalled, and how often. Each retry of a download has a new Bridge. */
let stalled = { key: "", count: 0 };

/**
 * Run a transfer, with more time if its last tries stalled.
 * @template T
 * @param {string} key identifies the transfer
 * @param {(signal: AbortSignal, onProgress: () => void) => Promise<T>} transfer
 */
function watchWithBackoff(key, transfer, uploadBytes = 0) {
  const count = stalled.key === key ? stalled.count : 0;
  return watchTransfer((signal, onProgress) => {
    signal.addEventListener("abort", () => (stalled = { key, count: count + 1 }));
    return transfer(signal, onProgress);
  }, count, uploadBytes);
}

/** A bridge client authenticated as one phone. */
export class Bridge {
  /** @param {Credentials} credentials */
  constructor(credentials) {
    const bytes = new TextEncoder().encode(`${credentials.device}:${credentials.secret}`);
    this.url = credentials.url;
    this.headers = { authorization: `Basic ${btoa(String.fromCharCode(...bytes))}` };
  }

  /** Check whether this phone is still enrolled. Throw BridgeUnavailableError if there is no response. */
  async isEnrolled() {
    try {
      await request(`${this.url}/images/${UNKNOWN_DIGEST}`, { headers: this.headers });
    } catch (error) {
      if (error instanceof RequestRejectedError) return error.refusal !== "unknown_phone";
      throw error;
    }
    return true;
  }

  /** Unenroll this phone. */
  async leave() {
    await request(`${this.url}/pair`, { method: "DELETE", headers: this.headers });
  }

  /**
   * Describe the newest version of the invitation's model.
   * @returns {Promise<FeedEntry>}
   */
  feed() {
    return watchTransfer(async (signal) => (await request(`${this.url}/feed`, { method: "POST", headers: this.headers, signal })).json(), FEED_BACKOFF);
  }

  /**
   * Download a file from an offset on. It times out only if no data arrives.
   * @param {PhoneFile} file
   * @param {number} offset
   * @param {(bytes: Bytes) => Promise<void>} consume
   */
  download(file, offset, consume) {
    return watchWithBackoff(`${file.sha256} ${offset}`, (signal, onProgress) => this.readRanges(file, offset, consume, signal, onProgress));
  }

  /** @param {PhoneFile} file @param {number} offset @param {(bytes: Bytes) => Promise<void>} consume @param {AbortSignal} signal @param {() => void} onProgress */
  async readRanges({ name, sha256, size }, offset, consume, signal, onProgress) {
    const interrupted = (/** @type {unknown} */ error) => Promise.reject(new BridgeUnavailableError(String(error)));
    while (offset < size) {
      const [start, end] = [offset, Math.min(size, offset + RANGE_BYTES)];
      const response = await this.requestRange(sha256, end - start < size ? `bytes=${start}-${end - 1}` : null, signal);
      const reader = response.body?.getReader();
      let position = response.status === 206 ? start : 0; // a proxy may ignore the range
      for (let bytes; (bytes = (await reader?.read().catch(interrupted))?.value); onProgress()) {
        position += bytes.length;
        if (position > size) throw new RequestRejectedError("malformed", `${name}: the download is larger than ${size} bytes`);
        if (position > offset) await consume(bytes.subarray(offset - position));
        offset = Math.max(offset, position);
      }
      if (offset < end) throw new BridgeUnavailableError(`${name}: the download ended early`);
    }
  }

  /** @param {string} sha256 @param {string | null} range null for the whole file @param {AbortSignal} signal */
  requestRange(sha256, range, signal) {
    return request(`${this.url}/images/${sha256}`, { headers: { ...this.headers, ...(range && { range }) }, cache: "no-store", signal });
  }

  /**
   * Upload one output. Throw RequestRejectedError if the attempt is no longer assigned.
   * @param {AttemptKey} key
   * @param {string} name
   * @param {Bytes} bytes
   */
  async upload([taskId, attempt], name, bytes) {
    const path = `/updates/${encodeURIComponent(taskId)}/${attempt}/${encodeURIComponent(name)}`;
    await watchWithBackoff(path, (signal) => request(this.url + path, { method: "PUT", headers: this.headers, body: bytes, signal }), bytes.length);
  }
}
