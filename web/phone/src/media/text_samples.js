// Converts texts to a model's samples (specs/datasets.md, DATASET-025 to DATASET-027).

import { SampleFile, checkSize, makeFolder, maxSamples, selectLabeled, thinningFindings } from "./data_folder.js";
import { UnsuitableDataError, sizeOf } from "./model_input.js";
import { pretrainedSample } from "./pretrained_tokenizer.js";
import { encodeTexts } from "./text_losses.js";
import { tokenizerDigest } from "./tokenizer.js";

/** @import { Batch, Folder, PreparedSize } from "./data_folder.js" */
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

/** @param {ModelInput} model @param {number[]} tokens */
const countWindows = (model, tokens) => Math.ceil(Math.max(0, tokens.length - 1) / (hasOutputPerPosition(model) ? sizeOf(model.shape) : 1));

/** Measure texts without preparing them. Return null if the model takes none. @param {ModelInput} model @param {Omit<Text, "id">[]} texts @returns {Promise<PreparedSize | null>} */
export async function measureTexts(model, texts) {
  if (model.tokenizer === null) return null;
  const [length, tokenBytes] = [sizeOf(model.shape), Int32Array.BYTES_PER_ELEMENT];
  if (!model.predictsNextToken) return { count: selectLabeled(model, texts, "texts").items.length, sampleBytes: length * tokenBytes, noun: "texts" };
  const { sequences } = await encodeTexts(model.tokenizer, texts.map(({ text }) => text), Infinity);
  return { count: sequences.reduce((sum, tokens) => sum + countWindows(model, tokens), 0), sampleBytes: (length + 1) * tokenBytes, noun: "windows of text" };
}

/**
 * Split documents into windows. If they exceed the size limit, every document gives evenly spaced ones.
 * @param {ModelInput} model
 * @param {number[][]} documents
 * @returns {{ x: SampleFile, stride: number }} one of every `stride` windows is used
 */
function nextTokenSamples(model, documents) {
  const length = sizeOf(model.shape);
  const isPerPosition = hasOutputPerPosition(model);
  const counts = documents.map((tokens) => countWindows(model, tokens));
  const total = counts.reduce((sum, count) => sum + count, 0);
  if (total === 0) throw new UnsuitableDataError("this phone's texts are too short: one must have at least two tokens");
  const rowBytes = (length + 1) * Int32Array.BYTES_PER_ELEMENT;
  checkSize(counts.filter(Boolean).length, rowBytes, "texts");
  let stride = Math.ceil(total / maxSamples(rowBytes));
  while (counts.reduce((sum, count) => sum + Math.ceil(count / stride), 0) > maxSamples(rowBytes)) stride = Math.ceil(1.1 * stride);
  const [x, row] = [new SampleFile([length + 1]), new Int32Array(length + 1)];
  documents.forEach((tokens, index) => {
    for (let n = 0; n < counts[index]; n += stride) {
      const sample = isPerPosition ? tokens.slice(n * length, (n + 1) * length + 1) : tokens.slice(Math.max(0, n + 1 - length), n + 2);
      row.fill(0).set(sample, isPerPosition ? 0 : length + 1 - sample.length);
      x.add(row);
    }
  });
  return { x, stride };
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
    const { x, stride } = nextTokenSamples(model, (await encodeTexts(tokenizer, stored.texts, Infinity)).sequences);
    const folder = makeFolder(x, null, description, stored);
    return { ...folder, findings: [...folder.findings, ...thinningFindings(stride)] };
  }
  if (classCount === 0) throw new UnsuitableDataError("this phone's texts can train only a classifier or a next-token model");
  const { items, y } = selectLabeled(model, texts, "texts");
  checkSize(items.length, sizeOf(shape) * Int32Array.BYTES_PER_ELEMENT, "texts");
  const { sequences, findings } = await encodeTexts(tokenizer, items.map(({ text }) => text), sizeOf(shape));
  const folder = makeFolder(predictionBatch(model, sequences), y, { ...description, classes }, stored);
  return { ...folder, findings: [...folder.findings, ...findings] };
}
