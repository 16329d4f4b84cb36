// A model that was made for tables, and its answer for one row: as `roost model predict` gives it.

import { SIDE } from "./digits.js";
import { days, hours, number, signs } from "./values.js";

/** @import { Decimal } from "./values.js" */

const MAX_BYTES = 2 ** 23; // models for tables and digits are far smaller; others need not fill a phone
const BIN_32 = 0xc6, BIN_HEAD = 5; // in MessagePack bytes follow this mark and their count
/** @type {Record<string, number>} bytes of a number */
const SIZES = { F16: 2, F32: 4, F64: 8 };

/**
 * @typedef {{ name: string, kind: string, unit?: string, words?: string[], mean?: number, scale?: number }} Input
 * @typedef {{ name: string, unit?: string, classes?: string[], mean?: number, scale?: number }} Answer
 * @typedef {{ v: number, inputs: Input[], output: Answer }} Schema
 * @typedef {{ weight: Float64Array, bias: Float64Array }} Layer
 * @typedef {{ schema: Schema | null, layers: Layer[] }} Network
 * @typedef {{ text: string, share: number | null }} Said an answer, and its certainty from 0 to 1
 */

/** A field does not hold what its column takes. */
export class BadField extends Error {}

/** @param {DataView} view @param {number} at a 16-bit float */
function half(view, at) {
  const bits = view.getUint16(at, true);
  const [exponent, fraction] = [(bits >> 10) & 31, bits & 1023];
  const size = exponent === 0 ? fraction * 2 ** -24 : (1 + fraction / 1024) * 2 ** (exponent - 15);
  return bits & 0x8000 ? -size : size;
}

/**
 * Read an MLP from a safetensors file; null if it is another model.
 * @param {Uint8Array} bytes
 * @returns {Network | null}
 */
export function readModel(bytes) {
  try {
    const network = parsed(bytes);
    return network !== null && fits(network) ? network : null;
  } catch {
    return null; // JSON, or what nobody can read
  }
}

/**
 * The model's file in an update of the training guest, which is MessagePack and ends with it; null: it is another update.
 * @param {Uint8Array} update
 */
export function fileIn(update) {
  const view = new DataView(update.buffer, update.byteOffset, update.length);
  for (let at = 0; at + BIN_HEAD <= update.length && update.length <= MAX_BYTES; at++) {
    if (update[at] === BIN_32 && view.getUint32(at + 1) === update.length - at - BIN_HEAD) return update.slice(at + BIN_HEAD);
  }
  return null;
}

/**
 * A network with the numbers of another file; null if that is of another shape.
 * @param {Network} base
 * @param {Uint8Array} file
 * @returns {Network | null}
 */
export function updated(base, file) {
  const layers = readModel(file)?.layers ?? [];
  const sizes = (/** @type {Layer[]} */ all) => all.map(({ weight, bias }) => [weight.length, bias.length]).join();
  return sizes(layers) === sizes(base.layers) ? { ...base, layers } : null;
}

/** Whether the layers have an input for each column and word, and an output for each class. @param {Network} network */
function fits({ schema, layers }) {
  if (schema === null) return true;
  const inputs = schema.inputs.reduce((sum, { words }) => sum + (words?.length ?? 1), 0);
  const first = layers[0];
  return (
    schema.v === 1 &&
    first.weight.length === inputs * first.bias.length &&
    layers[layers.length - 1].bias.length === (schema.output.classes?.length ?? 1)
  );
}

/** @param {Uint8Array} bytes @returns {Network | null} */
function parsed(bytes) {
  if (bytes.length > MAX_BYTES) return null;
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  const size = Number(view.getBigUint64(0, true));
  if (size > bytes.length - 8) return null;
  const { __metadata__: told = {}, ...tensors } = JSON.parse(new TextDecoder().decode(bytes.subarray(8, 8 + size)));
  const read = (/** @type {string} */ name) => {
    const { dtype, data_offsets: [from, to] } = tensors[name];
    const item = SIZES[dtype];
    const at = (/** @type {number} */ n) => 8 + size + from + n * item;
    return Float64Array.from({ length: (to - from) / item }, (_, n) => {
      if (item === 2) return half(view, at(n));
      return item === 4 ? view.getFloat32(at(n), true) : view.getFloat64(at(n), true);
    });
  };
  const layers = [];
  for (let n = 0; tensors[`layers.${n}.weight`]; n++) {
    layers.push({ weight: read(`layers.${n}.weight`), bias: read(`layers.${n}.bias`) });
  }
  return layers.length === 0 ? null : { layers, schema: told.schema === undefined ? null : JSON.parse(told.schema) };
}

/** Whether a model takes drawings of digits. @param {Network} network */
export const takesDigits = ({ schema, layers: [first, ...more] }) =>
  schema === null &&
  first.weight.length === SIDE * SIDE * first.bias.length &&
  (more.at(-1) ?? first).bias.length === 10;

/** @param {Layer[]} layers @param {ArrayLike<number>} x */
function scoresOf(layers, x) {
  let values = Float64Array.from(x);
  layers.forEach(({ weight, bias }, n) => {
    const [before, width] = [values, values.length];
    values = bias.map((sum, out) => {
      for (let at = 0; at < width; at++) sum += weight[out * width + at] * before[at];
      return n < layers.length - 1 ? Math.max(0, sum) : sum;
    });
  });
  return [...values];
}

/**
 * The classes with their certainty, the likeliest first.
 * @param {number[]} scores
 * @param {string[]} classes
 * @returns {Said[]}
 */
function likeliest(scores, classes) {
  const most = Math.max(...scores);
  const shares = scores.map((score) => Math.exp(score - most));
  const sum = shares.reduce((total, share) => total + share, 0);
  return classes
    .map((text, n) => ({ text, share: shares[n] / sum }))
    .sort((one, other) => other.share - one.share);
}

/**
 * The number that a person typed. One that can be a thousand or a fraction is refused, unless it has the
 * sign that the person's language puts before fractions.
 * @param {string} text
 * @param {Decimal} own
 */
function typed(text, own) {
  const fits = signs(text);
  if (fits.length === 2 && !text.includes(own)) {
    throw new BadField(`${text} can be ${text.replace(/[.,]/, own)} or ${text.replace(/[.,]/g, "")}: write it so`);
  }
  return number(text, fits.length === 2 ? own : (fits[0] ?? "."));
}

/**
 * @param {Input} input
 * @param {string} text
 * @param {Decimal} own
 * @returns {number[]} what the network takes
 */
function encoded({ name, kind, words, mean = 0, scale = 1 }, text, own) {
  if (kind === "words") return (words ?? []).map((word) => Number(word === text));
  if (text === "") return [0]; // the mean, as in training
  const value = kind === "yes/no" ? Number(text === "yes") : kind === "date" ? days(text) : kind === "time" ? hours(text) : typed(text, own);
  if (value === null) throw new BadField(`${name}: ‘${text}’ is no ${kind}`);
  return [(value - mean) / scale];
}

/**
 * A model's answers for one row, the likeliest first; a number comes alone.
 * @param {Network & { schema: Schema }} network
 * @param {string[]} row a text for each column, as fields have it; empty: unknown
 * @param {Decimal} own the sign that the person's language puts before fractions
 * @returns {Said[]}
 */
export function answer({ schema: { inputs, output }, layers }, row, own) {
  const scores = scoresOf(layers, inputs.flatMap((input, n) => encoded(input, row[n].trim(), own)));
  if (output.classes) return likeliest(scores, output.classes);
  const value = scores[0] * (output.scale ?? 1) + (output.mean ?? 0);
  // To a thousandth of how far the numbers spread.
  const digits = Math.min(20, Math.max(0, 3 - Math.floor(Math.log10(output.scale ?? 1))));
  const text = value.toLocaleString(undefined, { maximumFractionDigits: digits });
  return [{ text: output.unit ? `${text} ${output.unit}` : text, share: null }];
}

/**
 * What a model takes a drawing for, the likeliest first.
 * @param {Network} network
 * @param {ArrayLike<number>} pixels from 0 to 1
 */
export const recognise = ({ layers }, pixels) => likeliest(scoresOf(layers, pixels), [..."0123456789"]);
