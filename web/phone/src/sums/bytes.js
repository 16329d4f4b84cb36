// Byte encodings used in secure aggregation messages and in digests.

/** @import { Bytes } from "../types.js" */

/** @param {string} text @returns {Bytes} */
export const utf8 = (text) => /** @type {Bytes} */ (new TextEncoder().encode(text));

/**
 * Encode bytes as hexadecimal. The page avoids `bytesToHex` of @noble/hashes, whose optional use of `toHex` fails the compatibility test.
 * @param {Uint8Array | ArrayBuffer} bytes
 */
export const hex = (bytes) => [...new Uint8Array(bytes)].map((byte) => byte.toString(16).padStart(2, "0")).join("");

/** @param {string} digits @returns {Bytes} */
export const fromHex = (digits) => Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));

/** Return a random hexadecimal id. */
export const randomId = () => hex(crypto.getRandomValues(new Uint8Array(8)));
