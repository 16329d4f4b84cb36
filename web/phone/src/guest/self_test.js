// The known-answer test of a WebAssembly engine (PHONE-065). The page's build runs it too, to record the answer.

import { sha256 } from "@noble/hashes/sha2.js";

import { npy } from "../data/npy.js";
import { hex, utf8 } from "../sums/bytes.js";
import { concat } from "./output.js";

/** @import { Bytes, GuestResult, GuestRun } from "../types.js" */

/** @typedef {{ trainer: Bytes, masks: Bytes }} Build the guests, both with or both without SIMD */

const SAMPLES = 96, SIDE = 10, CLASSES = 3, HIDDEN = 37, CHANNELS = 6;
const MASKED_VALUES = 10_001;
const LIMITS = { memory_mb: 64, wall_s: null, out_mb: 4, stdout_mb: 1 };
const BATCH = [0, 1];

const MLP = { "layers.0.weight": [HIDDEN, SIDE * SIDE], "layers.0.bias": [HIDDEN], "layers.1.weight": [CLASSES, HIDDEN], "layers.1.bias": [CLASSES] };
const CNN = { kernel: [CHANNELS, 1, 3, 3], offset: [CHANNELS], scale: [CHANNELS], shift: [CHANNELS], weight: [CLASSES, CHANNELS * 25], bias: [CLASSES] };
const NODES = [
  { op: "input", shape: [BATCH, 1, SIDE, SIDE] },
  ...Object.keys(CNN).map((name) => ({ op: "tensor", name, trained: true })),
  { op: "conv", in: [0, 1, 2], stride: [1, 1], padding: [1, 1], dilation: [1, 1], size: [SIDE, SIDE], groups: 1 },
  { op: "group_norm", in: [7, 3, 4], eps: 1e-5, groups: 2 },
  { op: "gelu", in: [8] },
  { op: "adaptive_max_pool", in: [9], size: [5, 5] },
  { op: "softmax", in: [10] },
  { op: "tanh", in: [10] },
  { op: "add", in: [11, 12] },
  { op: "relu", in: [13] },
  { op: "reshape", in: [14], shape: [BATCH, CHANNELS * 25] },
  { op: "linear", in: [15, 5, 6] },
];

/** Return scattered values from -0.5 to 0.5 that are the same in every engine. @param {number} length */
const testValues = (length) => Float32Array.from({ length }, (_, n) => Math.imul(n * n + length, 0x9e3779b1) / 2 ** 32);

/** Return a safetensors file. @param {Record<string, number[]>} shapes @param {Record<string, string>} metadata */
function modelFile(shapes, metadata) {
  let end = 0;
  const tensors = Object.entries(shapes).map(([name, shape]) => {
    const start = end;
    end += shape.reduce((bytes, size) => bytes * size, 4);
    return [name, { dtype: "F32", shape, data_offsets: [start, end] }];
  });
  const header = utf8(JSON.stringify({ __metadata__: metadata, ...Object.fromEntries(tensors) }));
  return concat([new Uint8Array(Uint32Array.of(header.length, 0).buffer), header, new Uint8Array(testValues(end / 4).buffer)]);
}

/** @param {Bytes} image @param {Bytes} model @param {string} optimizer @returns {GuestRun} */
function trainingRun(image, model, optimizer) {
  const files = [
    { name: "x.npy", bytes: npy("<f4", [SAMPLES, SIDE * SIDE], testValues(SAMPLES * SIDE * SIDE).buffer) },
    { name: "y.npy", bytes: npy("<i4", [SAMPLES], Int32Array.from({ length: SAMPLES }, (_, n) => n % CLASSES).buffer) },
  ];
  const env = { ROUND_ID: "self-test", MODEL_URI: "self-test", PROPLET_ID: "self-test", HYPERPARAMS: JSON.stringify({ epochs: 4, batch_size: 13, lr: 0.01, seed: 1, optimizer }) };
  return { image, name: "guest", args: [], env, inputs: [{ name: "model", bytes: model }], mounts: [{ name: "train", files }], outputs: ["update"], limits: LIMITS };
}

/** @param {Bytes} image @returns {GuestRun} */
function maskingRun(image) {
  const args = ["/out/masked", String(MASKED_VALUES), "f32:1:1048576:/in/values", `+${"0123456789abcdef".repeat(4)}`, `-${"f0e1d2c3".repeat(8)}`];
  const inputs = [{ name: "values", bytes: new Uint8Array(testValues(MASKED_VALUES).buffer) }];
  return { image, name: "masks", args, env: {}, inputs, mounts: [], outputs: ["masked"], limits: LIMITS };
}

/**
 * Train an MLP and a CNN, and mask a vector.
 * @param {Build} build
 * @param {(request: GuestRun) => Promise<GuestResult>} run
 * @returns {Promise<{ digest?: string, failure?: string }>} the digest of all outputs, or the reason why a guest failed
 */
export async function runSelfTest({ trainer, masks }, run) {
  const graph = JSON.stringify({ version: 1, input: "float", loss: "cross_entropy", ignore_index: -100, nodes: NODES });
  const hash = sha256.create();
  for (const request of [
    maskingRun(masks),
    trainingRun(trainer, modelFile(MLP, { architecture: "mlp" }), "sgd"),
    trainingRun(trainer, modelFile(CNN, { architecture: "graph", graph }), "adamw"),
  ]) {
    const { end, outputs } = await run(request);
    if (end.reason !== null) return { failure: end.stderr_tail ?? end.message };
    hash.update(outputs[0].bytes);
  }
  return { digest: hex(hash.digest()) };
}
