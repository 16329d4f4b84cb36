// The phone as a committee member in secure aggregation.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { fromHex, hex, utf8 } from "../sums/bytes.js";
import { verifySignature, makeKeys, sha256 } from "../sums/keys.js";
import { privateGraph } from "../sums/graph.js";
import { randomBytes } from "../sums/masks.js";
import { contributorStatement, findPlanError, readPlan } from "../sums/plan.js";
import { CommitteeMember } from "./committee_member.js";

const all = JSON.parse(readFileSync(new URL("../../../../specs/vectors/sums.json", import.meta.url), "utf8"));
const { plan: text, device, present, signatures, boxes, shares } = all.opening;
const plan = hex(await sha256(utf8(text)));
const curve = { name: "ECDH", namedCurve: "P-256" };
const keys = {
  ...(await makeKeys(0)),
  agree: await crypto.subtle.importKey("pkcs8", fromHex(all.part.agree_pkcs8), curve, false, ["deriveBits"]),
};

/** Return a committee member that has contributed to sum-1. */
function makeMember(changes = {}) {
  const done = new Map([["once sum sum-1", plan]]);
  const store = {
    get: async (name) => done.get(name),
    file: async (digest) => (digest === plan ? utf8(text) : undefined),
    bindOnce: async (what, how) => (done.has(what) || done.set(what, how)) && done.get(what) === how,
    ...changes,
  };
  return new CommitteeMember(device, keys, store);
}

test("a member signs only one set of contributors (SUM-012)", async () => {
  const member = makeMember();
  const ask = (there) => member.answer({ sum_id: "sum-1", agree: { plan, present: there }, open: null });
  const { sum_id, agreed } = await ask(present);
  assert.equal(sum_id, "sum-1");
  assert.ok(await verifySignature(keys.told.sign, contributorStatement(fromHex(plan), present), agreed.signature));
  assert.ok((await ask(present)).agreed.signature, "a repeated request succeeds");
  assert.deepEqual((await ask([0, 1, 2])).agreed, { refused: "already signed a different device list for this sum" });
  assert.deepEqual((await ask([0, 1])).agreed, { refused: "too few devices: 2 of the required 3" });
});

test("a member reveals shares only with enough signatures (SUM-012)", async () => {
  const member = makeMember();
  const open = { plan, present, signatures, boxes };
  assert.deepEqual((await member.answer({ sum_id: "sum-1", open })).opened, { shares });
  assert.deepEqual((await member.answer({ sum_id: "sum-1", open })).opened, { shares });
  const { opened } = await member.answer({ sum_id: "sum-1", open: { ...open, signatures: {} } });
  assert.deepEqual(opened, { refused: "0 committee members signed this device list, 4 are required" });
});

test("a member rejects requests for a sum it did not contribute to", async () => {
  const refused = "this phone did not submit an input to this sum";
  for (const [member, sum_id] of [[makeMember(), "sum-2"], [makeMember({ file: async () => undefined }), "sum-1"]]) {
    assert.deepEqual((await member.answer({ sum_id, agree: { plan, present } })).agreed, { refused });
  }
});

const { graphs, opening } = JSON.parse(readFileSync(new URL("../../../../specs/vectors/sum_graphs.json", import.meta.url), "utf8"));
const devices = Array.from({ length: opening.size }, (_, n) => ({ id: `device-${n}`, ...opening.keys }));
const largePlan = (changes = {}) => utf8(JSON.stringify({ ...opening.plan, devices, ...changes }));

test("a version 2 plan must meet the privacy bound (SUM-081)", async () => {
  for (const [size, requested, pair_chance, least_pairs] of graphs) {
    assert.deepEqual(privateGraph(size, requested), { pair_chance, least_pairs });
  }
  const verify = (changes) => findPlanError(readPlan(largePlan(changes)), "sum-1", "device-0", opening.keys);
  assert.equal(await verify(), null);
  for (const changes of [{ least_pairs: 40 }, { pair_chance: 0.1 }, { v: 1 }]) assert.match(await verify(changes), /tampered/);
  assert.throws(() => verify({ v: 3 }), /malformed/);
});

test("there are enough random bytes to share the seeds of 400 neighbors", () => {
  assert.ok(randomBytes(13 * 16 * 401).subarray(-32).some(Boolean));
});

test("a member reveals the pages of the vectors (SUM-086)", async () => {
  const digest = hex(await sha256(largePlan()));
  const member = makeMember({ get: async () => digest, file: async () => largePlan() });
  member.device = `device-${opening.plan.members[0]}`;
  const included = devices.map((_, n) => n).filter((n) => n % 2 === 0);
  const signed = Object.fromEntries(opening.plan.members.map((_, n) => [n + 1, opening.signature]));
  const reveal = async (page, nonce = "00".repeat(12)) => {
    const open = { plan: digest, present: included, signatures: signed, boxes: included.map(() => nonce), page };
    return (await member.answer({ sum_id: "sum-1", open })).opened;
  };
  for (const [page, expected] of opening.page_sha256.entries()) {
    const opened = await reveal(page);
    assert.deepEqual([opened.page, hex(await sha256(fromHex(opened.shares)))], [page, expected]);
  }
  assert.match((await reveal(1, "00".repeat(16))).refused, /12-byte nonces/);
  assert.match((await reveal(1, "01".repeat(12))).refused, /different shares/);
});
