// The page reads the state that tests/upgrade records.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { invitationFacts } from "../ui/data_text.js";
import { CrashGuard } from "./crash_guard.js";
import { parseDetails } from "./invitation.js";
import { Session } from "./session.js";

const { localStorage, details, own, history } = JSON.parse(readFileSync(new URL("../../../../tests/upgrade/phone/own-4.json", import.meta.url)));
const TASK = { task_id: "t1", attempt: 1, inputs: [], env: { ROUND_ID: "study:2", MODEL_URI: "fl/models/mood_v1" } };

test("a recorded crash is counted (PHONE-096)", () => {
  const guard = new CrashGuard({ getItem: (key) => localStorage[key], setItem() {} });
  assert.ok(guard.hasCrashed);
  assert.throws(() => guard.start(TASK, 2000), /ended the page twice/);
});

test("a recorded invitation states its memory (PHONE-068)", () => {
  for (const invitation of [own.invitation, parseDetails(details)]) assert.match(String(invitationFacts(invitation)), /About 370/);
});

test("a history entry has the recorded format, which names the model (PHONE-069)", () => {
  const entries = [];
  new Session({}, { now: () => 1000, runner: { fetched: 888 }, record: (entry) => entries.push(entry) }).record({ task: TASK }, "sent", null);
  assert.deepEqual(entries, history);
});
