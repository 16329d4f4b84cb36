// Converts texts to a model's samples (specs/datasets.md, DATASET-025 to DATASET-027).

import { checkSize, makeFolder, maxSamples, selectLabeled } from "./data_folder.js";
import { UnsuitableDataError, sizeOf } from "./model_input.js";
import { pretrainedSample } from "./pretrained_tokenizer.js";
import { encodeTexts } from "./text_losses.js";
import { tokenizerDigest } from "./tokenizer.js";

/** @import { Batch, Folder } from "./data_folder.js" */
/** @import { Text } from "./library.js" */
/** @import { ModelInput } from "./model_input.js" */

/** @param {ModelInput} model */
const hasOutputPerPosition = ({ shape, outputShape }) => sizeOf(outputShape.slice(0, -1)) === sizeOf(shape) && sizeOf(shape) > 1;

/** Stack sequences, padded on the left. @param {number[][]} sequences @param {number} length @returns {Batch} */
function padLeft(sequences, length) {
  const values = new Int32Array(sequences.length * length);
  sequences.forEach((tokens, n) => values.set(tokens, (n + 1) * length - tokens.length));
  return { values, shape: [length] };
}

/**
 * Return the model's input for token sequences of equal length.
 * @param {ModelInput} model
 * @param {number[][]} sequences
 */
export function predictionBatch(model, sequences) {
  const length = sizeOf(model.shape);
  const { tokenizer } = model;
  if (tokenizer?.type === "pretrained") return padLeft(sequences.map((tokens) => pretrainedSample(tokenizer, tokens, length)), length);
  if (!model.predictsNextToken) return padLeft(sequences.map((tokens) => tokens.slice(0, length)), length);
  const tails = sequences.map((tokens) => tokens.slice(-length));
  return padLeft(tails, hasOutputPerPosition(model) ? tails[0].length : length);
}

/**
 * Split documents into windows. If they exceed the size limit, every document gives evenly spaced ones.
 * @param {ModelInput} model
 * @param {number[][]} documents
 * @returns {Batch & { stride: number }} one of every `stride` windows is used
 */
function nextTokenSamples(model, documents) {
  const length = sizeOf(model.shape);
  const isPerPosition = hasOutputPerPosition(model);
  const counts = documents.map((tokens) => Math.ceil(Math.max(0, tokens.length - 1) / (isPerPosition ? length : 1)));
  const total = counts.reduce((sum, count) => sum + count, 0);
  if (total === 0) throw new UnsuitableDataError("this phone's texts are too short: one must have at least two tokens");
  const rowBytes = (length + 1) * Int32Array.BYTES_PER_ELEMENT;
  const stride = Math.ceil(total / maxSamples(rowBytes));
  const rows = counts.reduce((sum, count) => sum + Math.ceil(count / stride), 0);
  checkSize(rows, rowBytes, "texts");
  const values = new Int32Array(rows * (length + 1));
  let row = 0;
  documents.forEach((tokens, index) => {
    for (let n = 0; n < counts[index]; n += stride, row++) {
      const sample = isPerPosition ? tokens.slice(n * length, (n + 1) * length + 1) : tokens.slice(Math.max(0, n + 1 - length), n + 2);
      values.set(sample, row * (length + 1) + (isPerPosition ? 0 : length + 1 - sample.length));
    }
  });
  return { values, shape: [length + 1], stride };
}

/**
 * Prepare texts for next-token prediction or classification.
 * @param {ModelInput} model
 * @param {Text[]} texts
 * @returns {Promise<Folder>}
 */
export async function textFolder(model, texts) {
  const { tokenizer, classes, classCount, shape } = model;
  if (tokenizer === null) throw new UnsuitableDataError("this phone offers text, but the model does not take tokens");
  const description = { kind: "text", tokenizer: tokenizerDigest(tokenizer) };
  const stored = { texts: texts.map(({ text }) => text), splitsWords: ["hash", "vocabulary"].includes(tokenizer.type) };
  if (model.predictsNextToken) {
    const windows = nextTokenSamples(model, (await encodeTexts(tokenizer, stored.texts, Infinity)).sequences);
    const folder = makeFolder(windows, null, description, stored);
    if (windows.stride > 1) folder.findings.push({ code: "thinned", text: `To fit in memory, a round uses 1 in ${windows.stride} overlapping windows of each text.` });
    return folder;
  }
  if (classCount === 0) throw new UnsuitableDataError("this phone's texts can train only a classifier or a next-token model");
  const { items, y } = selectLabeled(model, texts, "texts");
  checkSize(items.length, sizeOf(shape) * Int32Array.BYTES_PER_ELEMENT, "texts");
  const { sequences, findings } = await encodeTexts(tokenizer, items.map(({ text }) => text), sizeOf(shape));
  const folder = makeFolder(predictionBatch(model, sequences), y, { ...description, classes }, stored);
  return { ...folder, findings: [...folder.findings, ...findings] };
}
