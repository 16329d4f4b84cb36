// The owner's answers: their storage, their limits and their wording.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { readOrder } from "../order.js";
import { describeConsent } from "../ui/consent_text.js";
import { Consents } from "./consents.js";

const RECORDED = JSON.parse(readFileSync(new URL("../../../../tests/upgrade/phone/own-5.json", import.meta.url))).own;
const [TRAINER, STATISTICS, FOREIGN] = ["1", "3", "2"].map((digit) => digit.repeat(64));
const guest = (number) => `sha256:${String(number).padStart(64, "0")}`;

async function openConsents(stored = {}, aucLevel = 1) {
  const catalog = [
    { name: "training", level: 5, digest: TRAINER, isDefault: true },
    { name: "statistics", level: 3, title: "statistics", digest: STATISTICS, isDefault: false },
    { name: "auc", level: aucLevel, digest: TRAINER, isDefault: false },
  ];
  const store = { get: async (name) => stored[name], set: async (name, value) => void (stored[name] = value) };
  const consents = new Consents(store, catalog, (digest) => digest, () => {});
  await consents.load();
  return consents;
}

test("answers are stored in the recorded format, and reported as terms (PHONE-102, PHONE-103)", async () => {
  const stored = {};
  const consents = await openConsents(stored);
  const { questions } = readOrder(JSON.stringify({ order_id: "o1", questions: [{ subject: `sha256:${FOREIGN}`, label: "Word count" }, { subject: "auc" }] }));
  for (const { subject, label } of questions) {
    consents.request(subject, label);
    await consents.decide(subject, true);
  }
  assert.deepEqual(stored.consents, RECORDED.consents);
  assert.deepEqual((await openConsents(RECORDED)).terms, {
    readers: [TRAINER, FOREIGN],
    purposes: { training: 5, auc: 1 },
    consents: { auc: "approved", [`sha256:${FOREIGN}`]: "approved" },
  });
});

test("a purpose that sends something new needs consent again (PHONE-102)", async () => {
  assert.deepEqual((await openConsents(RECORDED, 2)).terms.purposes, { training: 5 });
});

test("Roost's other guest is requested by its purpose, and default training is not requested", async () => {
  const consents = await openConsents();
  for (const subject of ["training", `sha256:${TRAINER}`, "unknown"]) consents.request(subject);
  assert.throws(() => consents.admit(STATISTICS, {}), { code: "needs_consent" });
  assert.deepEqual(consents.terms.consents, { statistics: "pending" });
});

test("a flood of requests displaces no answer, and an answer is not asked again (PHONE-104)", async () => {
  const consents = await openConsents();
  consents.request(guest(0));
  await consents.decide(guest(0), false);
  for (let number = 100; number >= 0; number--) consents.request(guest(number));
  assert.deepEqual([consents.entries.length, consents.stateOf(guest(0))], [17, "rejected"]);
  await assert.rejects(consents.decide(guest(100), true), /Nobody has requested/);
});

test("a question names who asks, and what a foreign guest could send", () => {
  const { text } = describeConsent(RECORDED.consents[1], undefined, { organizer: "Garden club" });
  assert.match(text, /^Garden club asks to run program 222222222222 .* not Roost’s own code, so it could send your samples .*“Word count”/);
});
