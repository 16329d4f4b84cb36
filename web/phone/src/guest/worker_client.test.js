// Sharing one Worker (PHONE-094).
import assert from "node:assert/strict";
import { test } from "node:test";

import { GuestTimeoutError, WorkerClient } from "./worker_client.js";

function makeClient() {
  const workers = [];
  const makeWorker = () => {
    const worker = { requests: [], postMessage: (request) => worker.requests.push(request), terminate: () => (worker.isTerminated = true) };
    workers.push(worker);
    return worker;
  };
  const client = new WorkerClient(makeWorker, () => "settings");
  const run = (image, wallMs = 1000) => client.use([{ sha256: image }], (lease) => lease.run({ image }, wallMs));
  const finish = (fields) => workers.at(-1).onmessage({ data: { id: workers.at(-1).requests.at(-1).id, end: {}, ...fields } });
  return { client, workers, run, finish };
}

test("successive guests share one Worker", async () => {
  const { workers, run, finish } = makeClient();
  for (const image of ["a", "b"]) await Promise.all([run(image), finish()]);
  assert.deepEqual(workers[0].requests.map(({ engine, inUse }) => [engine, inUse]), [["settings", [{ sha256: "a" }]], [undefined, [{ sha256: "b" }]]]);
});

test("a guest that waits for a stuck one gets a new Worker and its whole time limit", async (t) => {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const { workers, run, finish } = makeClient();
  const [stuck, waiting] = [run("stuck", 5000), run("waiting")];
  t.mock.timers.tick(5000);
  await assert.rejects(stuck, GuestTimeoutError);
  t.mock.timers.tick(999);
  await Promise.all([waiting, finish()]);
  assert.deepEqual(workers.map(({ requests, isTerminated }) => [requests.length, requests[0].engine, isTerminated]), [[1, "settings", true], [1, "settings", undefined]]);
});

test("a Worker with too much garbage is terminated once nothing uses it", async () => {
  const { client, workers, run, finish } = makeClient();
  const task = client.lease([]);
  await Promise.all([run("a"), finish({ shouldRetire: true })]);
  assert.ok(!workers[0].isTerminated);
  task.close();
  assert.ok(workers[0].isTerminated);
});
