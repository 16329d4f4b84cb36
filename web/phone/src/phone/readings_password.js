// Derives the password that only permits reporting this phone's readings (specs/phone.md, PHONE-047).

import { hmac } from "@noble/hashes/hmac.js";
import { sha256 } from "@noble/hashes/sha2.js";

import { hex } from "../sums/bytes.js";

/** @import { Credentials } from "../types.js" */

const bytes = (/** @type {string} */ text) => new TextEncoder().encode(text);

/** @param {string} secret the phone's own password */
export function readingsPassword(secret) {
  const digest = hex(sha256(bytes(secret)));
  return hex(hmac(sha256, bytes(digest), bytes("roost readings")));
}

/**
 * Return the values to copy into a Shortcuts automation.
 * @param {Credentials} who
 * @param {string} origin of the bridge
 */
export function shortcutFields({ device, secret }, origin) {
  return {
    address: `${origin}/status`,
    header: `Basic ${btoa(`${device}:${readingsPassword(secret)}`)}`,
    body: '{"battery": 80}',
  };
}
