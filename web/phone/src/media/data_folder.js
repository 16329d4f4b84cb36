// Builds the files that the training guest reads (specs/datasets.md, DATASET-040).

import { npy } from "../data/npy.js";
import { checkStored } from "../data/stored_checks.js";
import { UnsuitableDataError, classIndex, describeClasses, sizeOf } from "./model_input.js";

/** @import { ModelInput } from "./model_input.js" */
/** @import { Finding, Stored } from "../data/stored_checks.js" */
/** @import { Bytes, GuestFile } from "../types.js" */

/** The size limit of the overlapping windows of a text or a series, and of a prepared file. */
export const MAX_FOLDER_BYTES = 64 * 2 ** 20;
/** The size limit of prepared photos and labeled texts. It holds a full library of photos at their stored resolution. */
const MAX_SAMPLES_BYTES = 400e6;
const BLOB_BYTES = 2 ** 20;

/** @typedef {Uint8Array<ArrayBuffer> | Int32Array<ArrayBuffer> | Float32Array<ArrayBuffer>} Values */
/** @typedef {{ values: Values, shape: number[] }} Batch samples in row-major order; `shape` is that of one sample */
/** @typedef {{ files: GuestFile[], used: number, findings: Finding[] }} Folder `used` is the number of samples */

/** Encode samples as an .npy file. @param {Batch} batch */
export function batchFile({ values, shape }) {
  const type = values instanceof Uint8Array ? "|u1" : values instanceof Int32Array ? "<i4" : "<f4";
  return npy(type, [values.length / sizeOf(shape), ...shape], values.buffer);
}

/** An .npy file of 8-bit samples. It collects them in Blobs, which the browser stores outside the tab's memory. */
export class SampleFile {
  /** @param {number[]} shape of one sample */
  constructor(shape) {
    this.shape = shape;
    this.count = 0;
    /** @type {Blob[]} */
    this.blobs = [];
    /** @type {Bytes[]} the samples that do not fill a Blob yet */
    this.tail = [];
  }

  /** @param {Bytes} sample */
  add(sample) {
    this.count++;
    if (this.tail.push(sample) * sample.length >= BLOB_BYTES) this.blobs.push(new Blob(this.tail.splice(0)));
  }

  get chunks() {
    return [npy("|u1", [this.count, ...this.shape], new ArrayBuffer(0)), ...this.blobs, ...this.tail];
  }
}

/** Throw UnsuitableDataError if samples exceed the size limit. @param {number} count @param {number} sampleBytes @param {string} noun in the plural */
export function checkSize(count, sampleBytes, noun) {
  const limit = Math.floor(MAX_SAMPLES_BYTES / sampleBytes);
  if (count > limit) throw new UnsuitableDataError(`a phone can train this model on at most ${limit} ${noun}; delete some, or convert it with a smaller --shape`);
}

/**
 * @param {Batch | SampleFile} x
 * @param {Batch | null} y
 * @param {Record<string, unknown>} description the keys of dataset.json; null values are omitted
 * @param {Stored} stored the properties to check
 * @returns {Folder}
 */
export function makeFolder(x, y, description, stored) {
  const [used, content] = "values" in x ? [x.values.length / sizeOf(x.shape), { bytes: batchFile(x) }] : [x.count, { chunks: x.chunks }];
  const json = JSON.stringify({ v: 1, ...description, samples: used, shape: x.shape }, (_, value) => value ?? undefined);
  const files = [{ name: "x.npy", ...content }, { name: "dataset.json", bytes: new TextEncoder().encode(json) }];
  return { files: y === null ? files : [...files, { name: "y.npy", bytes: batchFile(y) }], used, findings: checkStored(stored) };
}

/** Return the number of windows that fit within the size limit. @param {number} sampleBytes */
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
 * @returns {{ items: Item[], y: Batch }}
 */
export function selectLabeled(model, items, noun) {
  const outputs = new Map([...new Set(items.map(({ label }) => label))].map((label) => [label, classIndex(model, label)]));
  const known = items.filter(({ label }) => outputs.get(label) !== -1);
  if (known.length === 0) throw new UnsuitableDataError(`none of this phone's ${noun} has a label of the model; label them ${describeClasses(model)}`);
  return { items: known, y: { values: Int32Array.from(known, ({ label }) => Number(outputs.get(label))), shape: [] } };
}
