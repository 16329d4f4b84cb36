// Turns a photo, text or readings into a graph model's input, and the guest's predictions into text (PHONE-064).

import { InvalidFieldError } from "../data/inference.js";
import { imageLayout, imageSample } from "./image_samples.js";
import { sizeOf } from "./model_input.js";
import { parseReadings } from "./pasted_readings.js";
import { standardize, windowIndex, windowLayout } from "./series_samples.js";
import { encodeTexts } from "./text_losses.js";
import { predictionBatch } from "./text_samples.js";
import { FIRST_WORD, PADDING, splitWords, wordEncoder } from "./tokenizer.js";

/** @import { Prediction } from "../data/inference.js" */
/** @import { Batch } from "./data_folder.js" */
/** @import { ImageLayout, Pixels } from "./image_samples.js" */
/** @import { ModelInput } from "./model_input.js" */
/** @import { WindowLayout } from "./series_samples.js" */
/** @import { TokenizerSpec } from "./tokenizer.js" */

/** @typedef {{ top?: number[], probabilities?: number[], classes?: number[], anomaly_score?: number, values?: number[] }} GuestPrediction */
/** @typedef {(batch: Batch, isRaw?: boolean) => Promise<GuestPrediction[]>} Predict runs the guest's `predict` command */

const MAX_SUGGESTIONS = 4;
const MAX_WORD_BYTES = 16;
const MAX_VALUES_SHOWN = 12;
const DIGIT_PIXELS = 64, DIGITS = 10;

/** Return the kind of input to ask the user for. @param {ModelInput} model @returns {"photo" | "text" | "digit" | "readings"} */
export function inputKind({ kind, shape, classCount, columns }) {
  if (kind === "text") return "text";
  if (kind === null && columns === null && sizeOf(shape) === DIGIT_PIXELS && classCount === DIGITS) return "digit";
  return (kind === "image" || (kind === null && shape.length === 3)) && imageLayout(shape) !== null ? "photo" : "readings";
}

/** @param {number} value */
const formatNumber = (value) => value.toLocaleString("en", { maximumSignificantDigits: 4 });

/** @param {number[]} values */
const formatList = (values) => values.slice(0, MAX_VALUES_SHOWN).map(formatNumber).join("; ") + (values.length > MAX_VALUES_SHOWN ? "; …" : "");

/** Describe one sample's prediction, most likely first. @param {ModelInput} model @param {GuestPrediction} result @returns {Prediction[]} */
export function describePrediction(model, { top, probabilities = [], classes = [], anomaly_score: score, values = classes }) {
  const named = (/** @type {number} */ index, /** @type {number} */ confidence) => ({ text: model.classes?.[index] ?? String(index), confidence });
  if (top !== undefined) return top.map((index, n) => named(index, probabilities[n]));
  if (score !== undefined) return [{ text: `Anomaly score: ${formatNumber(score)}`, confidence: null }];
  if (model.classCount === 2) return [named(1, values[0]), named(0, 1 - values[0])].sort((one, other) => other.confidence - one.confidence);
  const { columns, mean, scale } = model;
  const targets = model.targets ?? columns ?? [];
  const layout = columns === null ? null : windowLayout(model.outputShape, targets.length, readingsLayout(model).hasColumnsFirst);
  if (columns === null || layout === null) return [{ text: formatList(values), confidence: null }];
  const forecasts = targets.map((name, at) => {
    const column = columns.indexOf(name);
    const rows = Array.from({ length: layout.rows }, (_, row) => values[windowIndex(layout, row, at)] * (scale?.[column] ?? 1) + (mean?.[column] ?? 0));
    return `${name}: ${formatList(rows)}`;
  });
  return [{ text: `Forecast of ${forecasts.join(" · ")}`, confidence: null }];
}

/** @param {ModelInput} model @param {Pixels} image @param {Predict} predict */
export async function predictPhoto(model, image, predict) {
  if (model.hasPixelRange) throw new InvalidFieldError("This page cannot apply the model’s pixel range. Use “roost model predict” instead.");
  const [result] = await predict({ values: imageSample(image, /** @type {ImageLayout} */ (imageLayout(model.shape)), model.resizing), shape: model.shape });
  return describePrediction(model, result);
}

/** Return the rows and columns of the readings that a model takes. @param {ModelInput} model @returns {WindowLayout} */
export function readingsLayout({ shape, columns }) {
  return (columns && windowLayout(shape, columns.length)) ?? { rows: 1, columns: sizeOf(shape), hasColumnsFirst: false };
}

/**
 * Predict from the last window of typed readings. Throw InvalidFieldError if they are incomplete.
 * @param {ModelInput} model
 * @param {string} text one row per line, optionally below a header
 * @param {Predict} predict
 */
export async function predictReadings(model, text, predict) {
  const layout = readingsLayout(model);
  const values = new Float32Array(sizeOf(model.shape));
  parseReadings(text, model, layout).forEach((readings, row) =>
    readings.forEach((reading, column) => {
      const value = Math.fround(standardize(model, column, reading));
      if (!Number.isFinite(value)) throw new InvalidFieldError(`‘${reading}’ is not a number that the model can take.`);
      values[windowIndex(layout, row, column)] = value;
    }),
  );
  // The guest would take a forecast that is as long as its input for a reconstruction.
  const isForecast = model.targets !== null;
  return describePrediction(model, (await predict({ values, shape: model.shape }, isForecast))[0]);
}

/**
 * Return a text's classes, or its likely next words.
 * @param {ModelInput} model
 * @param {string} text
 * @param {string[]} ownTexts the phone's texts, which name the tokens of a hashing tokenizer
 * @param {Predict} predict
 * @returns {Promise<Prediction[]>}
 */
export async function predictText(model, text, ownTexts, predict) {
  const tokenizer = /** @type {TokenizerSpec} */ (model.tokenizer);
  const isClassifier = !model.predictsNextToken || tokenizer.type === "pretrained";
  const length = sizeOf(model.shape);
  const { sequences: [tokens], notes: [notes] } = await encodeTexts(tokenizer, [text], isClassifier ? length : Infinity);
  if (tokens.length === 0 && notes.length > 0) throw new InvalidFieldError(`The text is empty after ${notes[0]}. Enter at least one word.`);
  if (tokens.length === 0) return [];
  const [result] = await predict(predictionBatch(model, [tokens]));
  const predictions = isClassifier ? describePrediction(model, result) : await nextWords(model, text, tokens, ownTexts, result, predict);
  if (!isClassifier && tokens.length > length) notes.push(`the text was truncated to its last ${length} tokens`);
  return predictions.map((prediction) => (notes.length > 0 ? { ...prediction, notes } : prediction));
}

/**
 * Name the likely next tokens of a text.
 * @param {ModelInput} model
 * @param {string} text
 * @param {number[]} tokens
 * @param {string[]} ownTexts
 * @param {GuestPrediction} result
 * @param {Predict} predict
 */
async function nextWords(model, text, tokens, ownTexts, result, predict) {
  const tokenizer = /** @type {Exclude<TokenizerSpec, { type: "pretrained" }>} */ (model.tokenizer);
  const ranked = (result.top ?? []).map((token, n) => ({ token, confidence: result.probabilities?.[n] ?? 0 })).filter(({ token }) => token !== PADDING);
  if (tokenizer.type === "bytes") return completeWords(model, text, tokens, ranked.slice(0, MAX_SUGGESTIONS), predict);
  const name = tokenizer.type === "hash" ? hashedWords(tokenizer, [...ownTexts, text]) : (/** @type {number} */ token) => tokenizer.words[token - FIRST_WORD];
  const words = ranked.flatMap(({ token, confidence }) => (name(token) === undefined ? [] : [{ text: String(name(token)), confidence }]));
  if (words.length === 0) throw new InvalidFieldError("The model predicts words that this page cannot name. Add some of your own text under “Your data”.");
  return words;
}

/** Return a function that names a token by its most frequent word. @param {TokenizerSpec & { type: "hash" }} tokenizer @param {string[]} texts */
function hashedWords(tokenizer, texts) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const text of texts) for (const word of splitWords(text)) counts.set(word, (counts.get(word) ?? 0) + 1);
  const encode = wordEncoder(tokenizer);
  const words = new Map([...counts].sort((one, other) => one[1] - other[1]).map(([word]) => [encode(word), word]));
  return (/** @type {number} */ token) => words.get(token);
}

/**
 * Extend each likely next byte greedily to the end of a word.
 * @param {ModelInput} model
 * @param {string} text
 * @param {number[]} tokens the text's bytes
 * @param {{ token: number, confidence: number }[]} ranked
 * @param {Predict} predict
 */
async function completeWords(model, text, tokens, ranked, predict) {
  const decode = (/** @type {number[]} */ bytes) => new TextDecoder().decode(Uint8Array.from(bytes));
  const candidates = ranked.map(({ token, confidence }) => ({ bytes: [token], confidence, isDone: false }));
  for (let length = 1; length < MAX_WORD_BYTES; length++) {
    const open = candidates.filter(({ isDone }) => !isDone);
    if (open.length === 0) break;
    const results = await predict(predictionBatch(model, open.map(({ bytes }) => [...tokens, ...bytes])));
    open.forEach((candidate, n) => {
      const { top = [], probabilities = [] } = results[n];
      candidate.isDone = top[0] === PADDING || (/\s/.test(decode([top[0]])) && decode(candidate.bytes).trim() !== "");
      if (candidate.isDone) return;
      candidate.bytes.push(top[0]);
      candidate.confidence *= probabilities[0];
    });
  }
  const started = text.slice(-100).split(/\s/).at(-1);
  return candidates
    .map(({ bytes, confidence }) => ({ text: `${started}${decode(bytes)}`.trim().split(/\s/).at(-1) || "(space)", confidence }))
    .sort((one, other) => other.confidence - one.confidence);
}
