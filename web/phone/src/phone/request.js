// Sends HTTP requests to the bridge and maps responses to errors (specs/phone.md, PHONE-040).

import { BridgeUnavailableError, RequestRejectedError, OutputTooLargeError } from "./errors.js";

/** @import { Credentials } from "../types.js" */

const TIMEOUT_MS = 30_000;
const MAX_RETRY_AFTER_S = 120;
const STALL_MS = 30_000;
const MAX_FIRST_STALL_MS = 300_000;
/** The slowest link on which an upload needs no second try. A browser does not report an upload's progress. */
const UPLOAD_BYTES_PER_MS = 100;
const MAX_DOUBLINGS = 4;
const RECONNECTED_STALL_MS = 3000;

/** The last transfer that got a `Retry-After`, and the time until which it is not repeated. */
let postponed = { url: "", untilMs: 0 };

/**
 * Start a timeout for a request and its body. AbortSignal.timeout cannot restart, and needs Safari 16.
 * @param {number} ms
 */
function startTimeout(ms) {
  const controller = new AbortController();
  let timer = setTimeout(() => controller.abort(), ms);
  const restart = (newMs = ms) => {
    clearTimeout(timer);
    timer = setTimeout(() => controller.abort(), newMs);
  };
  return { signal: controller.signal, restart, stop: () => clearTimeout(timer) };
}

/** @type {Set<() => void>} shortens the timeout of each running transfer */
const reconnectListeners = new Set();

/** Abort the transfers that make no progress soon, because their connections were probably lost too. Their callers retry. */
export function restartStalledTransfers() {
  for (const listener of reconnectListeners) listener();
}

/**
 * Run a transfer, and abort it if it stalls.
 * @template T
 * @param {(signal: AbortSignal, onProgress: () => void) => Promise<T>} transfer
 * @param {number} earlierAborts each one doubles the wait, and quadruples that after a reconnection, so that a slow transfer can finish
 * @param {number} uploadBytes the size of the request's body
 */
export async function watchTransfer(transfer, earlierAborts = 0, uploadBytes = 0) {
  const firstMs = Math.min(MAX_FIRST_STALL_MS, STALL_MS + uploadBytes / UPLOAD_BYTES_PER_MS);
  const stallMs = firstMs * 2 ** Math.min(earlierAborts, MAX_DOUBLINGS);
  const { signal, restart, stop } = startTimeout(stallMs);
  const shorten = () => {
    reconnectListeners.delete(shorten);
    restart(Math.min(stallMs, RECONNECTED_STALL_MS * 4 ** earlierAborts));
  };
  const onProgress = () => {
    reconnectListeners.add(shorten);
    restart();
  };
  reconnectListeners.add(shorten);
  try {
    return await transfer(signal, onProgress);
  } finally {
    reconnectListeners.delete(shorten);
    stop();
  }
}

/**
 * Send a request. Throw BridgeUnavailableError if a retry may succeed, and RequestRejectedError if not.
 * @param {string} url
 * @param {RequestInit} options a `signal` replaces the timeout
 */
export async function request(url, { signal = startTimeout(TIMEOUT_MS).signal, ...options }) {
  if (url === postponed.url && performance.now() < postponed.untilMs) throw new BridgeUnavailableError(`${url}: the server is busy`);
  let response;
  try {
    response = await fetch(url, {
      ...options,
      credentials: "omit", // otherwise a 401 makes the browser prompt for a password
      signal,
    });
  } catch (error) {
    throw new BridgeUnavailableError(`cannot reach ${url}: ${error}`);
  }
  if (response.ok) return response;
  const { status } = response;
  const isTransfer = ["GET", "PUT"].includes(options.method ?? "GET");
  const body = (await response.json().catch(() => null)) ?? {};
  const isRefusal = typeof body.name === "string" || status === 413 || status === 416;
  if (status >= 500 || [408, 429].includes(status) || (isTransfer && !isRefusal)) {
    const waitS = Math.min(Number(response.headers.get("retry-after")), MAX_RETRY_AFTER_S);
    if (isTransfer && waitS > 0) postponed = { url, untilMs: performance.now() + 1000 * waitS };
    throw new BridgeUnavailableError(`${url}: ${status}`);
  }
  const ErrorClass = status === 413 ? OutputTooLargeError : RequestRejectedError;
  throw new ErrorClass(String(body.name ?? status), String(body.reason ?? response.statusText));
}

/**
 * Exchange an invitation token for credentials. Throw RequestRejectedError if it is invalid or expired.
 * @param {string} url of the bridge
 * @param {string} token
 * @returns {Promise<Credentials>}
 */
export async function pair(url, token) {
  const response = await request(`${url}/pair`, { method: "POST", body: JSON.stringify({ token }) });
  const { device, secret, topic_prefix: prefix = "" } = await response.json();
  return { device, secret, prefix, url };
}
