// Assembling files from their parts, and evicting cached files.
import assert from "node:assert/strict";
import { test } from "node:test";

import { filesToEvict } from "./file_eviction.js";
import { joinParts } from "./file_parts.js";

const bytes = (text) => new TextEncoder().encode(text);
const evicted = (...megabytes) => filesToEvict(megabytes.map((size, n) => [n, size * 2 ** 20]));

test("ranges are joined in any order (PHONE-090)", () => {
  const chunks = joinParts([[6, 3], [1, 2], [3, 1]], ["67", "8123"].map(bytes), ["04", "59"].map(bytes));
  assert.equal(String(Buffer.concat(chunks)), "0123456789");
});

test("large and small files do not displace each other (PHONE-091)", () => {
  assert.deepEqual(evicted(1, 91, 45, 30, 30), []);
  assert.deepEqual(evicted(91, 30, 30, 30), [1]);
  assert.deepEqual(evicted(1, 45, 45, 45), [1]);
  assert.deepEqual(evicted(300, 300, 600), [2, 0]);
  assert.deepEqual(evicted(...Array(1001).fill(0)), [0]);
});
