import assert from "node:assert/strict";
import { test } from "node:test";

import { invitationFacts } from "../ui/data_text.js";
import { progressFraction, progressText } from "../ui/messages.js";
import { Enrollment } from "./enrollment.js";
import { parseDetails } from "./invitation.js";
import { LocalModel } from "./local_model.js";

test("invalid details are ignored", () => {
  for (const json of [null, "", "text", "[]", "null", "7"]) assert.equal(parseDetails(json), null);
  const details = parseDetails('{"organizer":7,"kind":"constructor","dataset":"a/b","labels":["a",1],"columns":"x","download_bytes":"9"}');
  assert.equal(details.dataset, undefined);
  assert.deepEqual(invitationFacts(details), [["From", "Not stated"], ["Purpose", "Not stated"], ["Data", "Your choice"], ["Labels", "a"]]);
});

test("only a phone that an earlier page paired offers the demo data by default", async () => {
  for (const [own, choice] of [[{ who: {} }, "demo"], [{ who: {}, choice: "csv" }, "csv"], [{ who: { url: "old" } }, undefined]]) {
    const enrollment = new Enrollment({ get: async (name) => own[name], set: async (name, value) => (own[name] = value) }, "here");
    await enrollment.load();
    assert.deepEqual([own.choice, enrollment.credentials.url], [choice, "here"]);
  }
});

test("progress advances while a frozen backbone runs", () => {
  const progress = { sample: 5, samples: 20 };
  assert.deepEqual([progressFraction(progress), progressText(progress)], [0.25, "Analyzing sample 5 of 20"]);
});

test("progress advances within an epoch", () => {
  const progress = { epoch: 2, epochs: 2, batch: 1, batches: 4 };
  assert.deepEqual([progressFraction(progress), progressText(progress)], [0.625, "Epoch 2 of 2 · batch 1 of 4"]);
});

test("a task for another model does not replace the invitation's model", async () => {
  const own = {};
  const model = new LocalModel({ get: async (name) => own[name], set: async (name, value) => (own[name] = value) }, async () => null, () => "mood", () => {});
  for (const name of ["mood_v1", "bad-mood_v2"]) await model.recordTask({ env: { MODEL_URI: `fl/models/${name}` }, inputs: [{ name: "model", sha256: name }], args: [] }, []);
  assert.equal(model.stored.uri, "fl/models/mood_v1");
});
