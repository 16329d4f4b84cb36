import assert from "node:assert/strict";
import { test } from "node:test";

import { BridgeUnavailableError } from "./errors.js";
import { request } from "./request.js";

for (const [header, waitMs] of [["7", 7000], ["86400", 120_000]]) {
  test(`Retry-After: ${header} postpones a transfer by ${waitMs} ms`, async (t) => {
    let nowMs = 0;
    const replies = [new Response("<html>", { status: 429, headers: { "retry-after": header } }), new Response()];
    t.mock.timers.enable({ apis: ["setTimeout"] });
    t.mock.method(performance, "now", () => nowMs);
    t.mock.method(globalThis, "fetch", async () => replies.shift());
    const upload = () => request(`/updates/${header}`, { method: "PUT" });
    await assert.rejects(upload(), BridgeUnavailableError);
    nowMs = waitMs - 1;
    await assert.rejects(upload(), BridgeUnavailableError);
    nowMs = waitMs;
    assert.ok((await upload()).ok);
  });
}
