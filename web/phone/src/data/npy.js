// Writes .npy files (version 1.0, little endian, C order), as numpy.save does.

/** @import { Bytes, NamedBytes, Output, Samples } from "../types.js" */

const MAGIC = [0x93, 0x4e, 0x55, 0x4d, 0x50, 0x59, 1, 0];
const ALIGN = 64;

/**
 * @param {string} descr such as "<f4"
 * @param {number[]} shape
 * @param {ArrayBuffer} data
 * @returns {Bytes}
 */
export function npy(descr, shape, data) {
  const tuple = shape.length === 1 ? `(${shape[0]},)` : `(${shape.join(", ")})`;
  const header = `{'descr': '${descr}', 'fortran_order': False, 'shape': ${tuple}, }`;
  const prefix = MAGIC.length + 2;
  const length = Math.ceil((prefix + header.length + 1) / ALIGN) * ALIGN - prefix;
  const file = new Uint8Array(prefix + length + data.byteLength);
  file.set(MAGIC);
  new DataView(file.buffer).setUint16(MAGIC.length, length, true);
  file.set(new TextEncoder().encode(header.padEnd(length - 1) + "\n"), prefix);
  file.set(new Uint8Array(data), prefix + length);
  return file;
}

const MAX_ENTERED_DIGITS = 12; // significant digits; entered or measured values have no more, computed ones do
const MAX_MERGED_FRACTION = 0.01;

/**
 * Check whether float32 would merge distinct values, such as timestamps one second apart.
 * @param {number[]} values NaN for missing values
 */
export function needsFloat64(values) {
  const distinct = [...new Set(values)];
  const last = new Map(distinct.map((value) => [Math.fround(value), value]));
  const merged = distinct.filter((value) => !Object.is(last.get(Math.fround(value)), value));
  const isWritten = (/** @type {number} */ value) => Number(value.toPrecision(MAX_ENTERED_DIGITS)) === value;
  return merged.length > MAX_MERGED_FRACTION * distinct.length || merged.some(isWritten);
}

/** Return the statistics used to standardize a column. @param {number[]} values NaN for missing values */
function columnStats(values) {
  const present = values.filter((value) => !Number.isNaN(value));
  const sum = present.reduce((total, value) => total + value, 0);
  const squares = present.reduce((total, value) => total + value * value, 0);
  if (!needsFloat64(present)) return { sum, squares, count: present.length };
  const mean = sum / present.length; // sum and squares lose the variance of such close values
  const spread = present.reduce((total, value) => total + (value - mean) ** 2, 0);
  return { sum, squares, count: present.length, spread };
}

/**
 * Build table.json, which lets a guest find columns by name. Return no file if the columns are unnamed.
 * @param {Samples} samples
 * @param {string} label
 * @returns {NamedBytes[]}
 */
export function schemaFiles({ x, y, features, names, columns = names?.map(numeric), output, empty }, label) {
  if (columns === undefined) return [];
  const inputs = columns.map((column, at) => {
    const values = y.map((_, row) => x[row * features + at]);
    const { count, ...rest } = columnStats(values);
    const missing = y.length - count;
    return column.kind === "words" ? { ...column, count, missing } : { ...column, ...rest, count, missing };
  });
  const target = output ?? legacyTarget(y, label);
  const described = target.kind === "number" ? { ...target, ...columnStats(y) } : target;
  const description = { v: 1, rows: y.length, inputs, output: described, ...(empty && { empty }) };
  return [{ name: "table.json", bytes: new TextEncoder().encode(JSON.stringify(description)) }];
}

/** @param {string} name */
const numeric = (name) => ({ name, kind: "number" });

// Stored: 0.1.0
/** Describe the target of a table stored before tables had an `output`. @param {number[]} y @param {string} name @returns {Output} */
function legacyTarget(y, name) {
  const numbers = [...new Set(y)].sort((a, b) => a - b);
  return { name, kind: "classes", classes: numbers.map(String), numbers };
}

/** @param {number[]} shape @param {ArrayLike<number>} numbers @param {boolean} isFloat64 */
function floats(shape, numbers, isFloat64) {
  // DataView guarantees little-endian order.
  const size = isFloat64 ? 8 : 4;
  const view = new DataView(new ArrayBuffer(numbers.length * size));
  for (let n = 0; n < numbers.length; n++) {
    if (isFloat64) view.setFloat64(n * size, numbers[n], true);
    else view.setFloat32(n * size, numbers[n], true);
  }
  return npy(`<f${size}`, shape, view.buffer);
}

/**
 * Build a mount's files: x.npy, float32 or float64 (samples, features), and y.npy, int64 (samples). Data that a guest
 * without table.json support would misread gets other names: features.npy if there are categories or missing values,
 * and label.npy for unnumbered classes or regression targets.
 * @param {Samples} samples
 * @returns {NamedBytes[]}
 */
export function arrayFiles({ x, y, features, columns = [], output }) {
  const isPlain = columns.every(({ kind }) => kind !== "words") && !x.some(Number.isNaN);
  const isNumbered = output === undefined || output.numbers !== undefined;
  const labels = new DataView(new ArrayBuffer(y.length * 8));
  if (output?.kind !== "number") y.forEach((label, n) => labels.setBigInt64(n * 8, BigInt(label), true));
  const bytes = output?.kind === "number" ? floats([y.length], y, needsFloat64(y)) : npy("<i8", [y.length], labels.buffer);
  return [
    { name: isPlain ? "x.npy" : "features.npy", bytes: floats([y.length, features], x, x instanceof Float64Array) },
    { name: isNumbered ? "y.npy" : "label.npy", bytes },
  ];
}
