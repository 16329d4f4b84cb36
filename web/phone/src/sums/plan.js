// The plan of a secure sum, which the phone verifies before it contributes (SUM-011). Test vectors shared with Python
// are in specs/vectors/sums.json.

import { concat } from "../guest/output.js";
import { hex, utf8 } from "./bytes.js";
import { fixedGraph, privateGraph } from "./graph.js";
import { LABEL, verifyKeys, sha256 } from "./keys.js";

/** @import { Bytes, PhoneKeys, SumPlan, SummingDevice } from "../types.js" */

const MIN_DEVICES = 3;
const MAX_DEVICES = 2000;
const MAX_MEMBERS = 20;
const MIN_STABLE_DEVICES = 4;
/** The latest plan version that this client supports (SUM-080). */
export const PLAN_VERSION = 2;
const POINT = /^04[0-9a-f]{128}$/;
const SIGNATURE = /^[0-9a-f]{128}$/;

/** A plan or committee request failed verification; the message gives the reason. */
export class VerificationError extends Error {}

/** @param {any} value @param {number} min @param {number} max */
const isIntegerIn = (value, min, max) => Number.isInteger(value) && value >= min && value <= max;

/** @param {any} device */
const isDevice = (device) =>
  typeof device?.id === "string" && POINT.test(device.sign) && POINT.test(device.agree) && SIGNATURE.test(device.signature);

/**
 * Parse a plan and check its structure, without verifying it.
 * @param {Bytes} text
 * @returns {SumPlan}
 */
export function readPlan(text) {
  let parsed;
  try {
    parsed = JSON.parse(new TextDecoder("utf-8", { fatal: true }).decode(text));
  } catch {
    throw new VerificationError("it is not valid JSON");
  }
  const { v = 1, sum_id, devices, members, need, at_least, limit = null } = parsed ?? {};
  const { pair_chance = 1, least_pairs = 1 } = parsed ?? {};
  const isValid =
    isIntegerIn(v, 1, PLAN_VERSION) &&
    typeof pair_chance === "number" &&
    Array.isArray(devices) &&
    isIntegerIn(devices.length, MIN_DEVICES, MAX_DEVICES) &&
    devices.every(isDevice) &&
    new Set(devices.map(({ id }) => id)).size === devices.length &&
    Array.isArray(members) &&
    isIntegerIn(at_least, MIN_DEVICES, MAX_DEVICES) &&
    (limit === null || (typeof limit === "number" && limit > 0));
  if (!isValid) throw new VerificationError("it is malformed");
  return { v, sum_id, devices, members, need, at_least, limit, pair_chance, least_pairs };
}

/**
 * Verify a plan. Return the reason to reject it, or null.
 * @param {SumPlan} plan
 * @param {string} sumId the expected sum id
 * @param {string} device this phone
 * @param {PhoneKeys} ownKeys its public keys
 * @returns {Promise<string | null>}
 */
export async function findPlanError(plan, sumId, device, ownKeys) {
  const ownEntry = plan.devices.find(({ id }) => id === device);
  if (ownEntry?.sign !== ownKeys.sign || ownEntry.agree !== ownKeys.agree) return "it does not list this device with the correct keys";
  const { devices } = plan;
  const members = await selectCommittee(sumId, devices);
  const graph = plan.v === 1 ? fixedGraph(devices.length) : privateGraph(devices.length, plan.pair_chance);
  const isDerived =
    plan.sum_id === sumId &&
    JSON.stringify(plan.members) === JSON.stringify(members) &&
    plan.need === Math.floor((2 * members.length) / 3) + 1 &&
    plan.pair_chance === graph.pair_chance &&
    plan.least_pairs === graph.least_pairs;
  if (!isDerived) return "its committee or masking graph was tampered with";
  for (const peer of devices) {
    if (!(await verifyKeys(peer))) return `the keys of ${peer.id} have an invalid signature`;
  }
  return null;
}

/**
 * Select the committee. Devices that may leave are eligible only if there are fewer than four others.
 * @param {string} sumId
 * @param {SummingDevice[]} devices
 * @returns {Promise<number[]>}
 */
export async function selectCommittee(sumId, devices) {
  const all = devices.map((_, index) => index);
  const staying = all.filter((index) => !devices[index]?.leaves);
  const drawn = await Promise.all(
    (staying.length >= MIN_STABLE_DEVICES ? staying : all).map(async (index) => ({
      index: index,
      by: hex(await sha256(LABEL, utf8(`member ${sumId} ${devices[index]?.id}`))),
    })),
  );
  drawn.sort((one, other) => (one.by < other.by ? -1 : 1));
  return drawn.slice(0, MAX_MEMBERS).map(({ index: index }) => index).sort((one, other) => one - other);
}

/** Derive the stream cipher key of a seed. @param {Bytes} seed */
export const streamKey = (seed) => sha256(LABEL, utf8("stream"), seed);

/**
 * Return the devices that share a mask with `device`, sampled from the plan's digest.
 * @param {number} size the number of devices
 * @param {number} probability the probability that two devices share a mask
 * @param {Bytes} digest
 * @param {number} device
 * @returns {Promise<number[]>}
 */
export async function neighbours(size, probability, digest, device) {
  const others = Array.from({ length: size }, (_, index) => index).filter((index) => index !== device);
  if (probability === 1) return others;
  const key = new Uint32Array((await streamKey(digest)).buffer);
  /** @type {Map<number, Uint32Array>} */
  const blocks = new Map();
  return others.filter((other) => {
    const index = Math.min(device, other) * size + Math.max(device, other);
    const at = Math.floor(index / 16);
    if (!blocks.has(at)) blocks.set(at, chachaBlock(key, at));
    return (blocks.get(at)?.[index % 16] ?? 0) < probability * 2 ** 32;
  });
}

/** The neighbors in the most recent plan, because a committee member needs all of them for every request. */
let cache = { digest: "", neighbours: /** @type {Map<number, number[]>} */ (new Map()) };

/** Return a device's neighbors in a plan, computing them once. @param {SumPlan} plan @param {Bytes} digest @param {number} device */
export async function cachedNeighbours({ devices, pair_chance }, digest, device) {
  if (cache.digest !== hex(digest)) cache = { digest: hex(digest), neighbours: new Map() };
  const known = cache.neighbours;
  const pairs = known.get(device) ?? (await neighbours(devices.length, pair_chance, digest, device));
  known.set(device, pairs);
  return pairs;
}

/** @param {number} value @param {number} by */
const rotateLeft = (value, by) => (value << by) | (value >>> (32 - by));

/** @param {Uint32Array} x @param {number} a @param {number} b @param {number} c @param {number} d */
function quarterRound(x, a, b, c, d) {
  const add = (/** @type {number} */ to, /** @type {number} */ from, /** @type {number} */ mixed, /** @type {number} */ by) => {
    x[to] = at(x, to) + at(x, from);
    x[mixed] = rotateLeft(at(x, mixed) ^ at(x, to), by);
  };
  add(a, b, d, 16);
  add(c, d, b, 12);
  add(a, b, d, 8);
  add(c, d, b, 7);
}

/** @param {Uint32Array} x @param {number} index */
const at = (x, index) => x[index] ?? 0;

/**
 * Compute one ChaCha20 block with nonce 0 (RFC 8439). This is cheaper than running the masking program for a few
 * blocks.
 * @param {Uint32Array} key
 * @param {number} counter
 */
function chachaBlock(key, counter) {
  const start = new Uint32Array(16);
  start.set([0x61707865, 0x3320646e, 0x79622d32, 0x6b206574]);
  start.set(key, 4);
  start[12] = counter;
  const x = start.slice();
  for (let round = 0; round < 10; round++) {
    for (const i of [0, 1, 2, 3]) quarterRound(x, i, i + 4, i + 8, i + 12);
    for (const i of [0, 1, 2, 3]) quarterRound(x, i, ((i + 1) % 4) + 4, ((i + 2) % 4) + 8, ((i + 3) % 4) + 12);
  }
  return x.map((word, i) => word + at(start, i));
}

/** Return the message that a committee member signs: the exact set of contributors. @param {Bytes} digest @param {number[]} present */
export function contributorStatement(digest, present) {
  const indexes = new DataView(new ArrayBuffer(4 * present.length));
  present.forEach((index, n) => indexes.setUint32(4 * n, index, true));
  return concat([LABEL, utf8("present"), digest, new Uint8Array(indexes.buffer)]);
}

/**
 * Return the reason why unmasking the sum of these devices would reveal too much, or null.
 * @param {SumPlan} plan
 * @param {Bytes} digest
 * @param {number[]} present
 * @returns {Promise<string | null>}
 */
export async function findUnmaskingRisk(plan, digest, present) {
  const { devices, at_least, least_pairs } = plan;
  const isInOrder = present.every((index, n) => isIntegerIn(index, n === 0 ? 0 : (present[n - 1] ?? 0) + 1, devices.length - 1));
  if (!isInOrder) return "the device list must hold unique, sorted indexes into the plan";
  // If any device has a key certificate, count only those that do: the broker's operator could have faked the others.
  const hasCertificates = devices.some(({ card }) => card);
  const count = present.filter((index) => !hasCertificates || devices[index]?.card).length;
  if (count < at_least) return `too few devices: ${count} of the required ${at_least}`;
  const presentSet = new Set(present);
  for (const index of present) {
    const pairs = await cachedNeighbours(plan, digest, index);
    if (pairs.filter((other) => presentSet.has(other)).length < least_pairs) {
      return "a device would be exposed: too many of its masking neighbours dropped out";
    }
  }
  return null;
}
