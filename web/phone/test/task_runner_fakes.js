// A fake bridge, store and Worker for the tests of the task runner.
import { WorkerClient } from "../src/guest/worker_client.js";
import { Consents } from "../src/phone/consents.js";

export const KEY = ["t1", 1];
const file = (name) => ({ name, sha256: name.repeat(2), size: 1 });
export const TASK = {
  task_id: "t1",
  attempt: 1,
  remaining_s: 60,
  image: file("g"),
  args: [],
  env: {},
  inputs: [file("i")],
  outputs: ["update"],
  mounts: ["train?"],
  limits: { memory_mb: 1, wall_s: null, out_mb: 1, stdout_mb: 1 },
};
export const SUMMED = { ...TASK, outputs: [], sum: { file: "update", plan: file("p"), program: file("m") } };
export const GOOD = { end: { reason: null, exit_code: 0 }, outputs: [{ name: "update", bytes: new Uint8Array([7]) }] };
export const [OWN, FOREIGN] = ["1".repeat(64), "2".repeat(64)];
const CATALOG = [
  { name: "training", level: 5, title: "built-in training", digest: OWN, isDefault: true },
  { name: "auc", level: 1, title: "AUC histograms", digest: OWN, isDefault: false },
];
export const turn = () => new Promise((resolve) => setImmediate(resolve));

/** Return working fake dependencies that record their calls. */
export function makeWorld(changes = {}) {
  const deps = {
    posted: [],
    fetched: [],
    handedIn: [],
    workers: [],
    done: new Map(),
    time: 0,
    now: () => deps.time,
    post: (type, fields) => deps.posted.push([type, fields]),
    onProgress() {},
    learned: [],
    onFinished: (task) => deps.learned.push(task.task_id),
    mounts: async () => [{ name: "train", files: [] }],
    sums: {
      mask: async (_sum, _files, { outputs }) => ({ end: { reason: null }, outputs: outputs.map(({ name }) => ({ name, bytes: [9] })) }),
      maySubmit: async () => true,
    },
    // A guest's digest is its first byte, repeated.
    consents: new Consents({ set: async () => {} }, CATALOG, ([byte = 1]) => String(byte).repeat(64), () => deps.runner?.applyConsents()),
    crashGuard: { start() {}, stop() {}, reset() {} },
    /** Return the Worker's reply to a request for a file. */
    load: async ({ name }) => (deps.fetched.push(name), { bytes: new Uint8Array([1]) }),
    bridge: {
      upload: async (key, name, bytes) => deps.handedIn.push([...key, name, ...bytes]),
    },
    store: {
      derived: async () => [],
      files: { missingBytes: async ({ size }) => size },
      getResult: async (key) => deps.done.get(String(key)),
      saveResult: async (key, end) => deps.done.set(String(key), end),
      deleteResult: async (key) => deps.done.delete(String(key)),
    },
    worker: new WorkerClient(() => {
      const postMessage = async (request) => {
        worker.reply = (data) => worker.onmessage({ data: { ...data, id: request.id } });
        if (request.load) return worker.reply(await deps.load(request.load, worker));
        if (!worker.run) deps.workers.push(worker);
        worker.run = request;
      };
      const worker = { ended: 0, postMessage, terminate: () => worker.ended++ };
      return worker;
    }),
    types: () => deps.posted.map(([type]) => type),
    ...changes,
  };
  return deps;
}

/** Begin a task and return its Worker. */
export async function begin(runner, deps, task = TASK, wallMs = 1000) {
  runner.work(task, wallMs);
  for (let n = 0; n < 20 && deps.workers.length === 0; n++) await turn();
  return deps.workers[0];
}
