// Builds the files that the training guest reads (specs/datasets.md, DATASET-040).

import { npy } from "../data/npy.js";
import { checkStored } from "../data/stored_checks.js";
import { UnsuitableDataError, classIndex, describeClasses, sizeOf } from "./model_input.js";

/** @import { ModelInput } from "./model_input.js" */
/** @import { Finding, Stored } from "../data/stored_checks.js" */
/** @import { GuestFile } from "../types.js" */

/** The size limit of an imported file that is already prepared. */
export const MAX_FOLDER_BYTES = 64 * 2 ** 20;
/** The size limit of prepared samples. It holds a full library of photos at their stored resolution. */
const MAX_SAMPLES_BYTES = 400e6;
const BLOB_BYTES = 2 ** 20;

/** @typedef {Uint8Array<ArrayBuffer> | Int32Array<ArrayBuffer> | Float32Array<ArrayBuffer>} Values */
/** @typedef {{ values: Values, shape: number[] }} Batch samples in row-major order; `shape` is that of one sample */
/** @typedef {{ files: GuestFile[], used: number, findings: Finding[] }} Folder `used` is the number of samples */
/** @typedef {{ count: number, sampleBytes: number, noun: string }} PreparedSize `noun` is in the plural */

/** @param {Values} values */
const npyType = (values) => (values instanceof Uint8Array ? "|u1" : values instanceof Int32Array ? "<i4" : "<f4");

/** Encode samples as an .npy file. @param {Batch} batch */
export function batchFile({ values, shape }) {
  return npy(npyType(values), [values.length / sizeOf(shape), ...shape], values.buffer);
}

/** An .npy file of samples. It collects them in Blobs, which the browser stores outside the tab's memory. */
export class SampleFile {
  /** @param {number[]} shape of one sample */
  constructor(shape) {
    this.shape = shape;
    this.count = 0;
    this.type = "|u1";
    /** @type {Blob[]} */
    this.blobs = [];
    /** Holds the samples that do not fill a Blob yet. */
    this.buffer = new Uint8Array(BLOB_BYTES + 4 * sizeOf(shape));
    this.filled = 0;
  }

  /** Append a copy of a sample. @param {Values} sample */
  add(sample) {
    this.count++;
    this.type = npyType(sample);
    this.buffer.set(new Uint8Array(sample.buffer, sample.byteOffset, sample.byteLength), this.filled);
    this.filled += sample.byteLength;
    if (this.filled < BLOB_BYTES) return;
    this.blobs.push(new Blob([this.buffer.subarray(0, this.filled)]));
    this.filled = 0;
  }

  get chunks() {
    return [npy(this.type, [this.count, ...this.shape], new ArrayBuffer(0)), ...this.blobs, this.buffer.slice(0, this.filled)];
  }
}

/** Throw UnsuitableDataError if samples exceed the size limit. @param {number} count @param {number} sampleBytes @param {string} noun in the plural */
export function checkSize(count, sampleBytes, noun) {
  const limit = maxSamples(sampleBytes);
  if (count > limit) throw new UnsuitableDataError(`a phone can train this model on at most ${limit} ${noun}; delete some, or convert it with a smaller --shape`);
}

/**
 * @param {Batch | SampleFile} x
 * @param {Batch | SampleFile | null} y
 * @param {Record<string, unknown>} description the keys of dataset.json; null values are omitted
 * @param {Stored} stored the properties to check
 * @returns {Folder}
 */
export function makeFolder(x, y, description, stored) {
  const used = "values" in x ? x.values.length / sizeOf(x.shape) : x.count;
  const content = (/** @type {Batch | SampleFile} */ samples) => ("values" in samples ? { bytes: batchFile(samples) } : { chunks: samples.chunks });
  const json = JSON.stringify({ v: 1, ...description, samples: used, shape: x.shape }, (_, value) => value ?? undefined);
  const files = [{ name: "x.npy", ...content(x) }, { name: "dataset.json", bytes: new TextEncoder().encode(json) }];
  return { files: y === null ? files : [...files, { name: "y.npy", ...content(y) }], used, findings: checkStored(stored) };
}

/** Return the number of samples that fit within the size limit. @param {number} sampleBytes */
export function maxSamples(sampleBytes) {
  if (sampleBytes > MAX_SAMPLES_BYTES) throw new UnsuitableDataError(`one sample takes more than this page's limit of ${MAX_SAMPLES_BYTES / 1e6} MB`);
  return Math.floor(MAX_SAMPLES_BYTES / sampleBytes);
}

/** Report that windows were skipped, which happens only if they were added before the model was known. @param {number} stride @returns {Finding[]} */
export function thinningFindings(stride) {
  const text = `For this model, the data exceeds the limit of ${MAX_SAMPLES_BYTES / 1e6} MB, so a round uses 1 in ${stride} windows. With less data, it uses all of them.`;
  return stride > 1 ? [{ code: "thinned", text }] : [];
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
