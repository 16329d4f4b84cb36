// Inference with tabular and digit models. Predictions match `roost model predict`.

import { SIDE } from "./digits.js";
import { isMissingCode, rangeWarnings, readSchema } from "./model_dictionary.js";
import { SMALL_MODEL_BYTES, readHeader } from "./safetensors.js";
import { isMissing, parseDate, parseTime, parseNumber, possibleSeparators } from "./cell_values.js";

/** @import { DecimalSeparator } from "./cell_values.js" */

const BIN_32 = 0xc6, BIN_HEAD = 5; // MessagePack bin 32: the type byte, and the header size including the length
/** @type {Record<string, number>} bytes per element */
const SIZES = { F16: 2, F32: 4, F64: 8 };

/**
 * @typedef {{ limits?: number[], codes?: Map<string, string>, missing?: string[] }} Definition an input's known range, and its codes in the model's dictionary
 * @typedef {Definition & { name: string, kind: string, unit?: string, words?: string[], mean?: number, scale?: number }} Input
 * @typedef {{ name: string, unit?: string, classes?: string[], mean?: number, scale?: number }} Target
 * @typedef {{ positive: string, threshold: number }} DecisionRule a class, and the probability from which it is predicted
 * @typedef {{ v: number, inputs: Input[], output: Target, source?: string, rule?: DecisionRule }} Schema `source` is set if the schema was declared, not surveyed
 * @typedef {{ weight: Float64Array, bias: Float64Array }} Layer
 * @typedef {{ schema: Schema | null, layers: Layer[] }} Network
 * @typedef {{ text: string, confidence: number | null, notes?: string[] }} Prediction a prediction, its confidence from 0 to 1, and warnings about its input
 */

/** An input field's value is not valid for its column. */
export class InvalidFieldError extends Error {}

/** @param {DataView} view @param {number} at a 16-bit float */
function readFloat16(view, at) {
  const bits = view.getUint16(at, true);
  const [exponent, fraction] = [(bits >> 10) & 31, bits & 1023];
  const size = exponent === 0 ? fraction * 2 ** -24 : (1 + fraction / 1024) * 2 ** (exponent - 15);
  return bits & 0x8000 ? -size : size;
}

/**
 * Read an MLP from a safetensors file. Return null for any other model.
 * @param {Uint8Array} bytes
 * @returns {Network | null}
 */
export function readModel(bytes) {
  try {
    const network = parseSafetensors(bytes);
    return network !== null && matchesSchema(network) ? network : null;
  } catch {
    return null; // a JSON model, or a corrupt file
  }
}

/**
 * Extract the model file that ends the training guest's MessagePack update. Return null for other updates.
 * @param {Uint8Array} update
 */
export function extractModelFile(update) {
  const view = new DataView(update.buffer, update.byteOffset, update.length);
  for (let at = 0; at + BIN_HEAD <= update.length && update.length <= SMALL_MODEL_BYTES; at++) {
    if (update[at] === BIN_32 && view.getUint32(at + 1) === update.length - at - BIN_HEAD) return update.slice(at + BIN_HEAD);
  }
  return null;
}

/**
 * Return the network with the parameters of another file, or null if the shapes differ.
 * @param {Network} base
 * @param {Uint8Array} file
 * @returns {Network | null}
 */
export function applyUpdate(base, file) {
  const layers = readModel(file)?.layers ?? [];
  const sizes = (/** @type {Layer[]} */ all) => all.map(({ weight, bias }) => [weight.length, bias.length]).join();
  return sizes(layers) === sizes(base.layers) ? { ...base, layers } : null;
}

/** Check that the layers have one input per column or category, and one output per class. @param {Network} network */
function matchesSchema({ schema, layers }) {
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
function parseSafetensors(bytes) {
  if (bytes.length > SMALL_MODEL_BYTES) return null;
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  const { metadata, tensors, start } = readHeader(bytes);
  if (metadata.architecture === "graph") return null; // its tensors may have the names of an MLP's
  const read = (/** @type {string} */ name) => {
    const { dtype, data_offsets: [from, to] } = tensors[name];
    if (start + to > bytes.length) throw new RangeError("the tensor is outside the file");
    const item = SIZES[dtype];
    const at = (/** @type {number} */ n) => start + from + n * item;
    return Float64Array.from({ length: (to - from) / item }, (_, n) => {
      if (item === 2) return readFloat16(view, at(n));
      return item === 4 ? view.getFloat32(at(n), true) : view.getFloat64(at(n), true);
    });
  };
  const layers = [];
  for (let n = 0; tensors[`layers.${n}.weight`]; n++) {
    layers.push({ weight: read(`layers.${n}.weight`), bias: read(`layers.${n}.bias`) });
  }
  return layers.length === 0 ? null : { layers, schema: readSchema(metadata) };
}

/** Check whether a model classifies drawn digits. @param {Network} network */
export const takesDigits = ({ schema, layers: [first, ...more] }) =>
  schema === null &&
  first.weight.length === SIDE * SIDE * first.bias.length &&
  (more.at(-1) ?? first).bias.length === 10;

/** @param {Layer[]} layers @param {ArrayLike<number>} x */
function forward(layers, x) {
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
 * Return the classes with their softmax probabilities, most likely first.
 * @param {number[]} scores
 * @param {string[]} classes
 * @returns {Prediction[]}
 */
function rankClasses(scores, classes) {
  const maxScore = Math.max(...scores);
  const weights = scores.map((score) => Math.exp(score - maxScore));
  const sum = weights.reduce((total, confidence) => total + confidence, 0);
  return classes
    .map((text, n) => ({ text, confidence: weights[n] / sum }))
    .sort((one, other) => other.confidence - one.confidence);
}

/**
 * Move the class that a stored threshold selects to the front (MODEL-121).
 * @param {Prediction[]} ranked most likely first
 * @param {DecisionRule} [rule]
 */
function applyThreshold(ranked, rule) {
  if (rule === undefined) return ranked;
  const isPositive = ranked.some(({ text, confidence }) => text === rule.positive && (confidence ?? 0) >= rule.threshold);
  const chosen = ranked.find(({ text }) => (text === rule.positive) === isPositive) ?? ranked[0];
  return [chosen, ...ranked.filter((prediction) => prediction !== chosen)];
}

/**
 * Parse a number typed by the user. A value whose separator could mark either thousands or decimals is rejected, unless
 * it is the locale's decimal separator.
 * @param {string} text
 * @param {DecimalSeparator} localeSeparator
 */
function parseUserNumber(text, localeSeparator) {
  const separators = possibleSeparators(text);
  if (separators.length === 2 && !text.includes(localeSeparator)) {
    throw new InvalidFieldError(`${text} is ambiguous: enter ${text.replace(/[.,]/, localeSeparator)} or ${text.replace(/[.,]/g, "")}`);
  }
  return parseNumber(text, separators.length === 2 ? localeSeparator : (separators[0] ?? "."));
}

/**
 * @param {Input} input
 * @param {string} text
 * @param {DecimalSeparator} localeSeparator
 * @param {string[]} notes receives warnings
 * @returns {number[]} the network inputs for this column
 */
function encodeInput(input, text, localeSeparator, notes) {
  const { name, kind, words, mean = 0, scale = 1 } = input;
  if (kind === "words") return (words ?? []).map((word) => Number(word === text));
  if (isMissing(text) || input.missing?.includes(text)) return [0]; // the mean, as in training
  const value = kind === "yes/no" ? Number(text === "yes") : kind === "date" ? parseDate(text) : kind === "time" ? parseTime(text) : parseUserNumber(text, localeSeparator);
  if (value === null) throw new InvalidFieldError(`${name}: ‘${text}’ is not a ${kind}`);
  if (kind === "number" && isMissingCode(input, String(value), ".")) return [0];
  notes.push(...rangeWarnings(input, [value]));
  return [(value - mean) / scale];
}

/**
 * Return the predictions for one row: the predicted class, then the most likely others. Regression returns a single prediction.
 * @param {Network & { schema: Schema }} network
 * @param {string[]} row the text entered for each column; empty means missing
 * @param {DecimalSeparator} localeSeparator the locale's decimal separator
 * @returns {Prediction[]}
 */
export function predict({ schema: { inputs, output, rule }, layers }, row, localeSeparator) {
  /** @type {string[]} */
  const notes = [];
  const scores = forward(layers, inputs.flatMap((input, n) => encodeInput(input, row[n].trim(), localeSeparator, notes)));
  if (output.classes) return applyThreshold(rankClasses(scores, output.classes), rule).map((prediction) => ({ ...prediction, notes }));
  const value = scores[0] * (output.scale ?? 1) + (output.mean ?? 0);
  // Round to a thousandth of the target's scale.
  const digits = Math.min(20, Math.max(0, 3 - Math.floor(Math.log10(output.scale ?? 1))));
  const text = value.toLocaleString(undefined, { maximumFractionDigits: digits });
  return [{ text: output.unit ? `${text} ${output.unit}` : text, confidence: null, notes }];
}

/**
 * Return the predictions for a drawn digit, most likely first.
 * @param {Network} network
 * @param {ArrayLike<number>} pixels from 0 to 1
 */
export const predictDigit = ({ layers }, pixels) => rankClasses(forward(layers, pixels), [..."0123456789"]);
