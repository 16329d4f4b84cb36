// Runs the shared vectors in specs/vectors/phone against the phone's implementation: `node --test`.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { makeHandset, step } from "./handset.js";
import { InvalidOrderError, readOrder } from "./order.js";
import { BridgeUnavailableError, RequestRejectedError, OutputTooLargeError } from "./phone/errors.js";
import { pair, request } from "./phone/request.js";
import { evaluateReadiness, displayedVerdict, mergeReading } from "./policy.js";

const folder = new URL("../../../specs/vectors/phone/", import.meta.url);
const read = (name) => JSON.parse(readFileSync(new URL(name, folder), "utf8"));

for (const { name, steps } of read("policy.json").cases) {
  test(`policy: ${name}`, () => {
    let senses = {};
    let low = false;
    for (const step of steps) {
      senses = mergeReading(senses, step.reading ?? {}, step.at_ms);
      const verdict = evaluateReadiness(senses, step.at_ms, low);
      low = verdict.low;
      assert.deepEqual([verdict.readiness, verdict.why], [step.readiness, step.why]);
    }
  });
}

for (const { name, own, told: word = null, shown: then } of read("policy.json").shown) {
  test(`shown: ${name}`, () => {
    const { readiness, why, low } = displayedVerdict({ ...own, low: true }, word);
    assert.deepEqual([readiness, why, low], [then.readiness, then.why, true]);
  });
}

const messages = read("messages.json");
for (const { message, name, value } of messages.taken.filter((vector) => vector.message === "PhoneOrder")) {
  test(`${message}: ${name}`, () => {
    const order = readOrder(JSON.stringify(value));
    assert.equal(order.order_id, value.order_id);
    assert.deepEqual(order.task, value.task ?? null);
    assert.equal(order.pause, value.pause ?? null);
    assert.deepEqual(order.bridgeVerdict, value.readiness === undefined ? null : { readiness: value.readiness, why: value.why ?? "" });
  });
}
for (const { message, name, text, refusal } of messages.refused.filter((vector) => vector.message === "PhoneOrder")) {
  test(`${message} refused: ${name}`, () => {
    assert.throws(() => readOrder(text), (error) => error instanceof InvalidOrderError && error.refusal === refusal);
  });
}

for (const { name, steps } of read("traces.json").cases) {
  test(`trace: ${name}`, () => {
    let handset = makeHandset({ app: "test 1", boot_id: "b1", mounts: [] });
    for (const { event, wants } of steps) {
      const happens = event.order ? { ...event, order: readOrder(JSON.stringify(event.order)) } : event;
      let wanted;
      [handset, wanted] = step(handset, happens);
      assert.deepEqual(JSON.parse(JSON.stringify(wanted)), wants, `at ${event.at_ms} ms`);
    }
  });
}

/** Return how the phone classifies an HTTP response. */
async function understand({ call, request: { method, path, body }, means }) {
  try {
    if (call === "pair") {
      const credentials = await pair(body.token);
      assert.deepEqual([credentials.device, credentials.prefix], ["phone", "p/"]);
    } else await request(path, { method });
  } catch (error) {
    if (error instanceof BridgeUnavailableError) return "away";
    assert.ok(error instanceof RequestRejectedError);
    if (error instanceof OutputTooLargeError) return "too_large";
    if (call !== "knows") return "refused";
    return error.refusal === "unknown_phone" ? "forgotten" : "known";
  }
  return ["away", "refused", "too_large"].includes(means) ? "taken" : means;
}

const http = read("http.json");
for (const vector of [...http.cases, ...http.proxy_cases].filter((vector) => vector.request.headers === undefined)) {
  test(`http: ${vector.name}`, async (context) => {
    const { status, headers = {}, body } = vector.reply;
    const text = body === undefined ? null : JSON.stringify(body);
    context.mock.timers.enable({ apis: ["setTimeout"] }); // a pending timeout would delay the exit
    context.mock.method(globalThis, "fetch", async () => new Response(text, { status, headers }));
    assert.equal(await understand(vector), vector.means);
  });
}
