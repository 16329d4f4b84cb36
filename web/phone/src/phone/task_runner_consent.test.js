// The task runner enforces the owner's consent.
import assert from "node:assert/strict";
import { test } from "node:test";

import { FOREIGN, GOOD, OWN, SUMMED, TASK, begin, makeWorld, turn } from "../../test/task_runner_fakes.js";
import { TaskRunner } from "./task_runner.js";

/** Return a world whose bridge serves a foreign guest under the digest of Roost's own. */
function makeForeignWorld() {
  const deps = makeWorld({ load: async ({ name }) => (deps.fetched.push(name), { bytes: new Uint8Array([2]) }) });
  deps.runner = new TaskRunner(deps);
  return [deps, deps.runner, { ...TASK, image: { name: "g", sha256: OWN, size: 1 }, env: { ROOST_PURPOSES: "training:5" } }];
}
const lastRefusal = (deps) => [deps.posted.at(-1)[1].reason, deps.posted.at(-1)[1].message_code];
const settle = async () => {
  for (let n = 0; n < 20; n++) await turn();
};

test("a foreign guest reads no samples until the owner allows it (PHONE-100, PHONE-101)", async () => {
  const [deps, runner, task] = makeForeignWorld();
  await runner.work(task, 1000);
  assert.deepEqual([lastRefusal(deps), deps.workers, deps.fetched], [["data_refused", "needs_consent"], [], ["g"]]);
  await deps.consents.decide(`sha256:${FOREIGN}`, false);
  await runner.work(task, 1000);
  assert.deepEqual([lastRefusal(deps), deps.workers], [["data_refused", "consent_withdrawn"], []]);
  await deps.consents.decide(`sha256:${FOREIGN}`, true);
  const worker = await begin(runner, deps, task);
  assert.deepEqual([worker.run.mounts.length, worker.run.env], [1, {}]);
  runner.halt();
});

test("a foreign guest that reads no samples needs no consent (PHONE-100)", async () => {
  const [deps, runner, task] = makeForeignWorld();
  const worker = await begin(runner, deps, { ...task, mounts: ["absent?"] });
  assert.deepEqual([worker.run.mounts, deps.consents.entries], [[], []]);
  runner.halt();
});

test("a withdrawal stops the running guest (PHONE-102)", async () => {
  const [deps, runner, task] = makeForeignWorld();
  deps.consents.entries = [{ subject: `sha256:${FOREIGN}`, state: "approved" }];
  const worker = await begin(runner, deps, task);
  await deps.consents.decide(`sha256:${FOREIGN}`, false);
  await settle();
  assert.deepEqual([worker.ended, lastRefusal(deps), deps.done.size], [1, ["data_refused", "consent_withdrawn"], 0]);
});

test("a withdrawal withholds a result that is not sent yet (PHONE-102)", async () => {
  const [deps, runner, task] = makeForeignWorld();
  deps.consents.entries = [{ subject: `sha256:${FOREIGN}`, state: "approved" }];
  (await begin(runner, deps, task)).reply(GOOD);
  await settle();
  await deps.consents.decide(`sha256:${FOREIGN}`, false);
  await runner.upload(task);
  assert.deepEqual([deps.handedIn, lastRefusal(deps)], [[], ["data_refused", "consent_withdrawn"]]);
});

test("only the phone sets the purposes of Roost's guest, and a missing one is requested even in a sum (PHONE-100)", async () => {
  const deps = makeWorld();
  const env = { ROOST_PURPOSES: "training:5,auc:1", "ROOST_PURPOSES=auc:1,": "", SEED: "1" };
  const worker = await begin(new TaskRunner(deps), deps, { ...SUMMED, env });
  assert.deepEqual(worker.run.env, { ROOST_PURPOSES: "training:5", SEED: "1" });
  worker.reply({ end: { reason: "exit_code", exit_code: 77, stderr_tail: "error: not allowed [needs auc]" }, outputs: [] });
  await settle();
  assert.deepEqual([lastRefusal(deps), deps.consents.terms.consents], [["data_refused", "needs_consent"], { auc: "pending" }]);
  await deps.consents.decide("auc", true);
  assert.equal(deps.consents.admit(new Uint8Array([1]), {}).purposes, "training:5,auc:1");
});

test("the whole cause of a failure is available to the owner, and is not reported (PHONE-105)", async () => {
  const deps = makeWorld();
  const runner = new TaskRunner(deps);
  (await begin(runner, deps)).reply({ end: { reason: "exit_code", exit_code: 1 }, outputs: [], privateCause: "row 3 is 'Ada'" });
  await settle();
  assert.deepEqual([runner.privateCause, deps.types()], ["row 3 is 'Ada'", ["ended"]]);
  assert.doesNotMatch(JSON.stringify([deps.posted, [...deps.done]]), /Ada/);
});
