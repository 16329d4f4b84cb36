// The UI text for each state.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { costText, entryText, modelText } from "./history_text.js";
import { importSummary } from "./data_text.js";
import { initialStatus, phaseOf, powerText, progressText, readersText, screenText, progressFraction, statusOf } from "./messages.js";
import { homeText, storageText } from "./storage_text.js";

const verdict = (readiness, why) => ({ readiness, why, low: false });
const GO = verdict("eligible", "charging");
const STANDBY = verdict("standby", "not_charging");
const job = (stage, report = null) => ({ stage, report, untilMs: 1, task: { task_id: "t1", env: { ROUND_ID: "r1" } } });
const awake = (changes) => ({ ...initialStatus(), isPaired: true, isAwake: true, link: "online", verdict: GO, ...changes });

const PHASES = [
  ["loading", { ...initialStatus(), obstacle: "loading" }],
  ["unsupported", { ...initialStatus(), obstacle: "unsupported", isPaired: true }],
  ["elsewhere", { ...initialStatus(), obstacle: "elsewhere" }],
  ["uninvited", initialStatus()],
  ["invited", { ...initialStatus(), isInvited: true }],
  ["invited", { ...initialStatus(), isInvited: true, isRemoved: true }],
  ["removed", { ...initialStatus(), isRemoved: true }],
  ["ready", { ...initialStatus(), isPaired: true }],
  ["paused", { ...initialStatus(), isPaired: true, wasAwake: true }],
  ["connecting", awake({ link: "connecting" })],
  ["away", awake({ link: "away" })],
  ["waiting", awake({})],
  ["standby", awake({ verdict: verdict("standby", "not_charging") })],
  ["standby", awake({ verdict: verdict("paused", "heat") })],
  ["standby", awake({ pause: "night" })],
  ["fetching", awake({ job: job("working"), isFetching: true })],
  ["working", awake({ job: job("working") })],
  ["working", awake({ job: job("working"), link: "away" })],
  ["sending", awake({ job: job("uploading"), link: "away" })],
  ["sent", awake({ job: job("ended", { status: "succeeded" }) })],
  ["failed", awake({ job: job("ended", { status: "failed", reason: "trap" }) })],
  ["resting", awake({ job: job("resting"), pause: "low_battery" })],
  ["resting", awake({ job: job("resting"), verdict: verdict("paused", "heat") })],
  ["connecting", awake({ job: job("resting"), link: "connecting" })],
  ["away", awake({ job: job("resting"), link: "away" })],
];
PHASES.forEach(([phase, now], number) => {
  test(`phase ${number}: ${phase} has status text`, () => {
    assert.equal(phaseOf(now), phase);
    const [headline, detail] = statusOf(phase, now, "iPhone");
    assert.ok(headline.length > 3 && headline.length < 32, headline);
    assert.ok(!/undefined|null|NaN/.test(headline + detail), detail);
  });
});

test("the README lists exactly the existing phases", () => {
  const readme = readFileSync(new URL("../../README.md", import.meta.url), "utf8");
  const table = readme.slice(readme.indexOf("| phase |"), readme.indexOf("| testid |"));
  const named = new Set([...table.matchAll(/^\| (`.*?) \|/gm)].flatMap(([, cell]) => [...cell.matchAll(/`(\w+)`/g)].map((match) => match[1])));
  assert.deepEqual(named, new Set(PHASES.map(([phase]) => phase)));
});

test("the hold reason follows the policy's precedence", () => {
  const hot = awake({ job: job("resting"), verdict: verdict("paused", "heat"), pause: "low_power" });
  assert.match(statusOf("resting", hot, "iPhone")[1], /warm/);
  assert.match(statusOf("standby", awake({ pause: "low_power" }), "iPhone")[1], /Low Power Mode/);
  assert.match(statusOf("standby", awake({ verdict: verdict("standby", "") }), "iPad")[0], /power/);
});

test("progress is reported as a fraction and as text", () => {
  assert.deepEqual([{ epoch: 1, epochs: 4 }, { step: 3, of: 6 }, { step: 2, steps: 1 }].map(progressFraction), [0.25, 0.5, 1]);
  assert.deepEqual([null, {}, { epoch: 1 }, { epoch: 1, epochs: 0 }, { epoch: "1", epochs: 2 }].map(progressFraction), [null, null, null, null, null]);
  assert.equal(progressText({ epoch: 2, epochs: 5, accuracy: 0.874 }), "Epoch 2 of 5");
  assert.equal(progressText({ step: 7 }), "Step 7");
  assert.equal(progressText(null), "");
});

test("the power text describes local readings", () => {
  assert.match(powerText({}, STANDBY), /cannot read the battery/);
  assert.equal(powerText({ battery: 80.4, on_power: true }, GO), "Battery 80%, charging. Tasks can start.");
  assert.equal(powerText({ on_power: false }, verdict("standby", "not_charging")), "Not charging. No new tasks will start.");
  assert.match(powerText({ battery: 19 }, verdict("paused", "low_battery")), /^Battery 19%\. The battery is low/);
});

test("the power text describes readings that only the bridge has (PHONE-028)", () => {
  assert.match(powerText({}, GO), /Last reading: the charger is connected\. Tasks can start/);
  assert.match(powerText({}, verdict("eligible", "good_battery")), /more than 50%\. Tasks can start/);
  assert.match(powerText({}, verdict("paused", "low_battery")), /Last reading: the battery is low/);
  for (const why of ["charging_at_night", "low_power", "heat"]) assert.match(powerText({}, verdict("", why)), /^Last reading/);
  const unplugged = powerText({ on_power: false, said_s: 60 }, verdict("eligible", "good_battery"));
  assert.equal(unplugged, "Not charging. Last reading: the battery is at more than 50%. Tasks can start.");
});

test("the power text reports when a newer reading overrides the switch (PHONE-027)", () => {
  assert.match(powerText({ on_power: true, said_s: 20 }, STANDBY), /turn this off and on again/);
  const full = powerText({ on_power: true, said_s: 20 }, verdict("eligible", "good_battery"));
  assert.match(full, /charger is not connected.*more than 50%\. Tasks can start\.$/);
  assert.equal(powerText({ on_power: true, said_s: 1 }, STANDBY), "Charging. Notifying Roost.");
  assert.equal(powerText({ battery: 40, on_power: true }, STANDBY), "Battery 40%, charging. Notifying Roost.");
});

test("the screen text states whether the screen stays on", () => {
  assert.match(screenText("on", true, true), /stays on/);
  assert.match(screenText("off", true, true), /may turn off/);
  assert.match(screenText("off", true, false), /^Tapping Start/);
  assert.match(screenText("absent", false, true), /^Without HTTPS/);
  assert.match(screenText("absent", true, false), /^This browser/);
  assert.match(screenText("absent", true, true, true), /^On iOS before 18\.4, a Home Screen app cannot keep the screen on/);
});

test("Home Screen instructions differ before and after pairing", () => {
  const now = { isInstalled: false, isPaired: false, isOldIos: false };
  assert.match(homeText(now), /now, then tap Start there\.$/);
  assert.match(homeText({ ...now, isPaired: true }), /export your data, open the link of another invitation/);
  assert.match(homeText({ ...now, isOldIos: true }), /the screen on there requires iOS 18\.4/);
  assert.equal(homeText({ ...now, isInstalled: true }), "");
});

test("the storage text reflects the browser and its persistence result (PHONE-049)", () => {
  const safari = { isInstalled: false, isPaired: true, device: "iPhone" };
  assert.match(storageText("agreed", safari), /^Safari deletes.*7 days.*will not delete them/);
  for (const answer of ["refused", "absent"]) assert.match(storageText(answer, safari), /7 days.*may also delete them/);
  for (const exempt of [{ ...safari, isInstalled: true }, { ...safari, device: "phone" }]) {
    assert.match(storageText("agreed", exempt), /stored here until you leave\.$/);
    assert.match(storageText("refused", exempt), /stored here as long as the \w+ has free space\.$/);
  }
  assert.equal(storageText("refused", { ...safari, isPaired: false }), "");
});

test("the import summary lists what was added", () => {
  assert.equal(importSummary(1, null), "Imported: 1 digit.");
  assert.equal(importSummary(12, "a.csv"), "Imported: 12 digits and the table a.csv.");
  assert.match(importSummary(0, null), /already here/);
});

test("history entries describe each outcome", () => {
  const entry = { outcome: "sent", bytes: 10136, progress: { accuracy: 0.9 }, reason: null };
  assert.equal(entryText(entry), "Sent 10 KB");
  assert.equal(entryText({ ...entry, bytes: 12, progress: null }), "Sent 12 bytes");
  assert.equal(entryText({ ...entry, outcome: "failed", reason: "trap" }), "The program crashed");
  assert.equal(entryText({ ...entry, outcome: "failed", reason: "new" }), "Something went wrong");
  assert.equal(entryText({ ...entry, outcome: "dropped" }), "Stopped before completion");
});

test("one sentence explains who can read the data sent", () => {
  for (const [isSecure, wanted] of [[true, /can still isolate your values/], [false, /requires HTTPS/]]) {
    assert.match(readersText(isSecure), wanted);
    assert.equal(readersText(isSecure).match(/\./g).length, 1);
  }
});

test("the page asks to stay open after contributing to a secure sum", () => {
  const done = job("ended", { status: "succeeded" });
  const now = awake({ job: { ...done, task: { ...done.task, sum: {} } } });
  assert.match(statusOf("sent", now, "iPhone")[1], /Keep this page open/);
});

test("after leaving, deletion is confirmed only once it is complete", () => {
  const textFor = (left) => statusOf("uninvited", { ...initialStatus(), left }, "iPhone").join(". ");
  assert.match(textFor("deleted"), /^You have left\. All local data was deleted\./);
  assert.doesNotMatch(textFor("left"), /deleted/);
  assert.match(textFor(null), /^No invitation/);
});

test("the usage summary totals traffic and run time", () => {
  const entry = { outcome: "sent", bytes: 10_112, fetched: 154_000, wallS: 1.4, progress: null };
  assert.equal(entryText(entry), "Sent 10 KB · downloaded 154 KB");
  assert.equal(costText([]), "");
  assert.equal(costText([entry]), "The last round downloaded 154 KB, uploaded 10 KB, and ran for about 1 s.");
  const ofBefore = { outcome: "sent", bytes: 2_000_000, wallS: 600 };
  const masked = { ...entry, bytes: 0, isMasked: true };
  assert.equal(costText([ofBefore, masked]), "The last 2 rounds downloaded 154 KB, uploaded 2.0 MB (excluding masked updates), and ran for about 10 min.");
});

test("the model description reflects its origin", () => {
  const textFor = (more) => modelText({ uri: "fl/models/m_v0", isOwn: false, isMeasured: false, isDrawn: true, ...more });
  assert.match(textFor({}), /version 0 of “m”, which is untrained/);
  assert.match(textFor({ isOwn: true }), /version 0 of “m” after training on your data.*Draw a digit/);
  assert.match(textFor({ uri: "fl/models/m_v7", isMeasured: true, isDrawn: false }), /for evaluation.*Leave unknown values empty/);
  assert.match(textFor({ uri: "fl/models/m_v7" }), /version 7 of “m”.*Any newer version arrives with its next task/);
  assert.match(textFor({ uri: "lab/model" }), /^This is the model “lab\/model”, which/);
});
