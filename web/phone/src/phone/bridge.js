// HTTP client for the bridge (specs/phone.md).

import { BridgeUnavailableError, RequestRejectedError } from "./errors.js";
import { request, startTimeout } from "./request.js";

/** @import { Bytes, Credentials, AttemptKey, FeedEntry, PhoneFile } from "../types.js" */

const UPLOAD_MS = 300_000;
const STALL_MS = 300_000;
/** The size of one request. WebKit buffers a response in memory if it arrives faster than it is read. */
const RANGE_BYTES = 8 * 2 ** 20;
const UNKNOWN_DIGEST = "0".repeat(64);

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
  async feed() {
    return (await request(`${this.url}/feed`, { method: "POST", headers: this.headers, timeoutMs: UPLOAD_MS })).json();
  }

  /**
   * Download a file from an offset on. It times out only if no data arrives for STALL_MS.
   * @param {PhoneFile} file
   * @param {number} offset
   * @param {(bytes: Bytes) => Promise<void>} consume
   */
  async download({ name, sha256, size }, offset, consume) {
    const { signal, restart } = startTimeout(STALL_MS);
    const interrupted = (/** @type {unknown} */ error) => Promise.reject(new BridgeUnavailableError(String(error)));
    while (offset < size) {
      const [start, end] = [offset, Math.min(size, offset + RANGE_BYTES)];
      const response = await this.requestRange(sha256, end - start < size ? `bytes=${start}-${end - 1}` : null, signal);
      const reader = response.body?.getReader();
      let position = response.status === 206 ? start : 0; // a proxy may ignore the range
      for (let bytes; (bytes = (await reader?.read().catch(interrupted))?.value); restart()) {
        position += bytes.length;
        if (position > size) throw new RequestRejectedError("malformed", `${name}: the download is larger than ${size} bytes`);
        if (position > offset) await consume(bytes.subarray(offset - position));
        offset = Math.max(offset, position);
      }
      if (offset < end) throw new BridgeUnavailableError(`${name}: the download ended early`);
    }
  }

  /** @param {string} sha256 @param {string | null} range null for the whole file @param {AbortSignal} signal */
  async requestRange(sha256, range, signal) {
    const get = (headers = {}) => request(`${this.url}/images/${sha256}`, { headers: { ...this.headers, ...headers }, cache: "no-store", signal });
    if (range === null) return get();
    return get({ range }).catch(async (error) => {
      if (new URL(this.url).origin === globalThis.origin) throw error;
      // Older browsers ask before they send a range to another origin, and bridges up to 0.4.0 refuse.
      await this.isEnrolled(); // throws if the network is the cause
      return get({ range }).catch(() => get());
    });
  }

  /**
   * Upload one output. Throw RequestRejectedError if the attempt is no longer assigned.
   * @param {AttemptKey} key
   * @param {string} name
   * @param {Bytes} bytes
   */
  async upload([taskId, attempt], name, bytes) {
    const path = `/updates/${encodeURIComponent(taskId)}/${attempt}/${encodeURIComponent(name)}`;
    await request(this.url + path, { method: "PUT", headers: this.headers, body: bytes, timeoutMs: UPLOAD_MS });
  }
}
