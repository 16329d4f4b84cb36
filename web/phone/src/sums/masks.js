// Masking: masked input = values + stream(own seed) ± stream(seed shared with each neighbor). Shares of all seeds go to
// the committee members, in boxes encrypted for each member.

import { concat } from "../guest/output.js";
import { hex, utf8 } from "./bytes.js";
import { LABEL, NONCE_BYTES, deriveKey, verifySignature, seal, sha256, sharedSecret, unseal } from "./keys.js";
import { VerificationError, cachedNeighbours, neighbours, contributorStatement, streamKey, findUnmaskingRisk } from "./plan.js";
import { split } from "./shamir.js";

/** @import { Bytes, SumPlan } from "../types.js" */

const SEED_BYTES = 16;
const CHECK_BYTES = 8;
const BOX_KEY_BYTES = 32;
const PAGE_SEEDS = 16_384;
const MAX_RANDOM_BYTES = 65_536; // per call of getRandomValues

/** Return cryptographically secure random bytes. @param {number} size @returns {Bytes} */
export function randomBytes(size) {
  const bytes = new Uint8Array(size);
  for (let start = 0; start < size; start += MAX_RANDOM_BYTES) {
    crypto.getRandomValues(bytes.subarray(start, start + MAX_RANDOM_BYTES));
  }
  return bytes;
}

/**
 * Generate a device's masks and encrypted shares. Call this once per plan.
 * @param {SumPlan} plan
 * @param {Bytes} digest of the plan
 * @param {number} device the device's index in the plan
 * @param {CryptoKey} privateKey the device's key agreement key
 * @param {(size: number) => Bytes} random
 * @returns {Promise<{ masks: string[], boxes: string[], checks: string }>} `masks` are arguments for the masking program
 */
export async function createMasks(plan, digest, device, privateKey, random = randomBytes) {
  const { devices, members, need, pair_chance } = plan;
  const others = await neighbours(devices.length, pair_chance, digest, device);
  /** @type {Map<number, Bytes>} */
  const secrets = new Map();
  for (const peer of new Set([...others, ...members])) {
    secrets.set(peer, await sharedSecret(privateKey, devices[peer]?.agree ?? ""));
  }
  const secretOf = (/** @type {number} */ other) => /** @type {Bytes} */ (secrets.get(other));
  const seeds = [random(SEED_BYTES)];
  const masks = [`+${hex(await streamKey(/** @type {Bytes} */ (seeds[0])))}`];
  for (const other of others) {
    const pair = `${Math.min(device, other)} ${Math.max(device, other)}`;
    const seed = await deriveKey(secretOf(other), digest, `mask ${pair}`, SEED_BYTES);
    seeds.push(seed);
    masks.push(`${device < other ? "+" : "-"}${hex(await streamKey(seed))}`);
  }
  const secret = concat(seeds);
  const shares = split(secret, members.length, random((need - 1) * secret.length));
  const boxes = [];
  for (const [index, member] of members.entries()) {
    const key = await deriveKey(secretOf(member), digest, `box ${device} ${member}`, BOX_KEY_BYTES);
    boxes.push(hex(await seal(key, random(NONCE_BYTES), /** @type {Bytes} */ (shares[index]))));
  }
  const checks = await Promise.all(seeds.map((seed) => sha256(LABEL, utf8("check"), seed)));
  return { masks, boxes, checks: hex(concat(checks.map((check) => check.subarray(0, CHECK_BYTES)))) };
}

/**
 * Return a committee member's shares of the seeds that unmask the sum of exactly these devices.
 * @param {SumPlan} plan
 * @param {Bytes} digest of the plan
 * @param {number} device the member's index in the plan's devices
 * @param {CryptoKey} privateKey
 * @param {number[]} present indexes of the contributing devices
 * @param {Record<string, string>} signatures committee signatures, keyed by 1-based member number
 * @param {Bytes[]} boxes this member's boxes, in the order of `present`
 * @param {number | null} page the page of the seeds, or null for all. With a page, `boxes` holds only the nonces, and
 *   the result is the keystream that decrypts the shares (SUM-086)
 * @returns {Promise<Bytes>}
 */
export async function revealShares(plan, digest, device, privateKey, present, signatures, boxes, page = null) {
  const { devices, members, need } = plan;
  const risk = await findUnmaskingRisk(plan, digest, present);
  if (risk !== null) throw new VerificationError(risk);
  const text = contributorStatement(digest, present);
  const agreed = await Promise.all(
    members.map((member, n) => verifySignature(devices[member]?.sign ?? "", text, signatures[n + 1] ?? "")),
  );
  const signatureCount = agreed.filter(Boolean).length;
  if (signatureCount < need || boxes.length !== present.length) {
    throw new VerificationError(`${signatureCount} committee members signed this device list, ${need} are required`);
  }
  if (page !== null && (plan.v === 1 || boxes.some((box) => box.length !== NONCE_BYTES))) {
    throw new VerificationError("a request for a page needs a version 2 plan and 12-byte nonces");
  }
  const presentSet = new Set(present);
  const revealed = [];
  let position = 0;
  for (const [n, sender] of present.entries()) {
    const pairs = await cachedNeighbours(plan, digest, sender);
    // The sender's own seed, and the seeds it shares with devices that dropped out.
    const required = [0, ...pairs.flatMap((other, index) => (presentSet.has(other) ? [] : [index + 1]))];
    const indexes = required.filter((_, offset) => page === null || Math.floor((position + offset) / PAGE_SEEDS) === page);
    position += required.length;
    if (indexes.length === 0) continue;
    const secret = await sharedSecret(privateKey, devices[sender]?.agree ?? "");
    const key = await deriveKey(secret, digest, `box ${sender} ${device}`, BOX_KEY_BYTES);
    const box = /** @type {Bytes} */ (boxes[n]);
    // Encrypting zeros yields the keystream. The tag must never leave the device.
    const zeros = new Uint8Array(SEED_BYTES * (1 + pairs.length));
    const blocks = page === null ? await unseal(key, box) : (await seal(key, box, zeros)).subarray(NONCE_BYTES, NONCE_BYTES + zeros.length);
    if (blocks === null) throw new VerificationError("cannot decrypt a share: wrong key or modified data");
    revealed.push(...indexes.map((index) => blocks.subarray(SEED_BYTES * index, SEED_BYTES * (index + 1))));
  }
  return concat(revealed);
}
