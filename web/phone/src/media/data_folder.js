// Builds the files that the training guest reads (specs/datasets.md, DATASET-040).

import { npy } from "../data/npy.js";
import { checkStored } from "../data/stored_checks.js";
import { UnsuitableDataError, classIndex, describeClasses, sizeOf } from "./model_input.js";

/** @import { ModelInput } from "./model_input.js" */
/** @import { Finding, Stored } from "../data/stored_checks.js" */
/** @import { NamedBytes } from "../types.js" */

/** The size limit of the prepared samples. The page, the Worker and the guest each hold a copy. */
export const MAX_FOLDER_BYTES = 64 * 2 ** 20;

/** @typedef {Uint8Array<ArrayBuffer> | Int32Array<ArrayBuffer> | Float32Array<ArrayBuffer>} Values */
/** @typedef {{ values: Values, shape: number[] }} Batch samples in row-major order; `shape` is that of one sample */
/** @typedef {{ files: NamedBytes[], used: number, findings: Finding[] }} Folder `used` is the number of samples */

/** Encode samples as an .npy file. @param {Batch} batch */
export function batchFile({ values, shape }) {
  const type = values instanceof Uint8Array ? "|u1" : values instanceof Int32Array ? "<i4" : "<f4";
  return npy(type, [values.length / sizeOf(shape), ...shape], values.buffer);
}

/**
 * @param {Batch} x
 * @param {Batch | null} y
 * @param {Record<string, unknown>} description the keys of dataset.json; null values are omitted
 * @param {Stored} stored the properties to check
 * @returns {Folder}
 */
export function makeFolder(x, y, description, stored) {
  const used = x.values.length / sizeOf(x.shape);
  const json = JSON.stringify({ v: 1, ...description, samples: used, shape: x.shape }, (_, value) => value ?? undefined);
  const files = [{ name: "x.npy", bytes: batchFile(x) }, { name: "dataset.json", bytes: new TextEncoder().encode(json) }];
  return { files: y === null ? files : [...files, { name: "y.npy", bytes: batchFile(y) }], used, findings: checkStored(stored) };
}

/** Return the number of samples that fit within the size limit. @param {number} sampleBytes */
export function maxSamples(sampleBytes) {
  if (sampleBytes > MAX_FOLDER_BYTES) throw new UnsuitableDataError(`one sample takes more than this page's limit of ${MAX_FOLDER_BYTES / 2 ** 20} MB`);
  return Math.floor(MAX_FOLDER_BYTES / sampleBytes);
}

/**
 * Select the items whose label is one of the model's classes.
 * @template {{ label: string }} Item
 * @param {ModelInput} model
 * @param {Item[]} items
 * @param {string} noun the items' name, in the plural
 * @param {number} limit the maximum number of items; the newest are selected
 * @returns {{ items: Item[], y: Batch }}
 */
export function selectLabeled(model, items, noun, limit) {
  const outputs = new Map([...new Set(items.map(({ label }) => label))].map((label) => [label, classIndex(model, label)]));
  const known = items.filter(({ label }) => outputs.get(label) !== -1).slice(-limit);
  if (known.length === 0) throw new UnsuitableDataError(`none of this phone's ${noun} has a label of the model; label them ${describeClasses(model)}`);
  return { items: known, y: { values: Int32Array.from(known, ({ label }) => Number(outputs.get(label))), shape: [] } };
}
