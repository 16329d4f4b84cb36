import assert from "node:assert/strict";
import { test } from "node:test";

import { TrainingEnd, experimentModel } from "./training_end.js";

/** Follow a model, and return a function that answers the next check. */
function follow(t) {
  let check, reply;
  t.mock.timers.enable({ apis: ["setTimeout"] });
  t.mock.method(globalThis, "fetch", async () => reply);
  const end = new TrainingEnd({ bridge: () => ({ url: "", headers: {} }), setTimer: (next) => (check = next), clearTimer() {}, onChange() {} });
  end.follow("leaves");
  const answer = async (active, status = 200) => {
    reply = Response.json({ active }, { status });
    await check();
    return end.hasEnded;
  };
  return { end, answer };
}

test("only the coordinator's answer ends training, and a later experiment resumes it", async (t) => {
  const { answer } = follow(t);
  for (const [active, status, hasEnded] of [[true, 200, false], [null, 200, false], [null, 405, false], [false, 200, true], [null, 502, true], [true, 200, false]]) {
    assert.equal(await answer(active, status), hasEnded);
  }
});

test("an answer that arrives after a new task is ignored", async (t) => {
  const { end, answer } = follow(t);
  const pending = answer(false);
  end.follow(undefined);
  assert.equal(await pending, false);
});

test("single rounds and other tasks never end training", () => {
  const MODEL_URI = "fl/models/I8/my_v2_v10";
  const tasks = [{ ROUND_ID: "e:0001", MODEL_URI }, { ROUND_ID: "r-0001", MODEL_URI }, {}];
  assert.deepEqual(tasks.map(experimentModel), ["my_v2", undefined, undefined]);
});
