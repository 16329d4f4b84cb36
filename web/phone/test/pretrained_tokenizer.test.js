// Hugging Face tokenizers, tested with the same vectors as Python's (specs/datasets.md).
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { readModelInput } from "../src/media/model_input.js";
import { predictText } from "../src/media/prediction.js";
import { textFolder } from "../src/media/text_samples.js";

const { texts: VECTORS, text_notes: NOTES } = JSON.parse(readFileSync(new URL("../../../specs/vectors/preprocessing.json", import.meta.url), "utf8"));
const LENGTH = 16;

// Safari before 16.4 has no lookbehind.
globalThis.RegExp = new Proxy(RegExp, {
  construct(target, args) {
    if (/\(\?<[=!]/.test(args[0])) throw new SyntaxError("invalid group specifier name");
    return new target(...args);
  },
});

function model(tokenizer, definition) {
  const graph = JSON.stringify({ input: "token", loss: "cross_entropy", nodes: [{ shape: [[0, 1], LENGTH] }] });
  const metadata = { architecture: "graph", graph, input: JSON.stringify({ v: 1, tokenizer }), output_shape: "[2]", tokenizer_json: JSON.stringify(definition) };
  const header = new TextEncoder().encode(JSON.stringify({ __metadata__: metadata }));
  return readModelInput(Uint8Array.from([...new Uint8Array(BigUint64Array.of(BigInt(header.length)).buffer), ...header]));
}

test("training and prediction get the same tokens as in Python (DATASET-060, DATASET-061)", async () => {
  for (const { tokenizer, definition, samples } of VECTORS) {
    for (const [text, expected] of samples) {
      const [x, description] = (await textFolder(model(tokenizer, definition), [{ label: "0", text }])).files;
      assert.deepEqual([...new Int32Array(x.bytes.slice(-4 * LENGTH).buffer)], expected, text);
      assert.equal(JSON.parse(new TextDecoder().decode(description.bytes)).tokenizer, tokenizer.type);
      const [prediction] = await predictText(model(tokenizer, definition), text, [], async ({ values }) => [{ top: [String(values)] }]);
      assert.equal(prediction.text, String(expected));
    }
  }
});

test("a browser that cannot reproduce the known tokens refuses the model (DATASET-062)", async () => {
  const [{ tokenizer, definition }] = VECTORS;
  const prepare = (changes) => textFolder(model(tokenizer, { ...definition, ...changes }), [{ label: "0", text: "a" }]);
  await assert.rejects(prepare({ normalizer: null }), /tokenizes text differently/);
  await assert.rejects(prepare({ pre_tokenizer: { type: "Split", pattern: { Regex: "(?<=a)b" } } }), /cannot run the model's tokenizer/);
});

test("a prediction reports truncation and a literal padding token as in Python (DATASET-064)", async () => {
  const predict = ({ tokenizer, definition }, text) => predictText(model(tokenizer, definition), text, [], async () => [{ top: [0] }]);
  for (const { tokenizer, text, notes } of NOTES) assert.deepEqual((await predict(VECTORS[tokenizer], text))[0].notes ?? [], notes, text);
  await assert.rejects(predict(VECTORS[0], "[PAD]"), /empty after the model's padding token/);
  assert.deepEqual((await predict({ tokenizer: { type: "bytes" } }, "a".repeat(LENGTH + 1)))[0].notes, ["the text was truncated to its first 16 tokens"]);
});

test("training counts the texts that are truncated or contain the padding token (DATASET-064)", async () => {
  const [{ tokenizer, definition }] = VECTORS;
  const texts = ["a [PAD] [PAD] b", "a ".repeat(15), "b [PAD]"].map((text) => ({ label: "0", text }));
  assert.deepEqual((await textFolder(model(tokenizer, definition), texts)).findings.map(({ text }) => text), [
    "Texts truncated to their first 16 tokens: 1.",
    "Texts from which the model's padding token '[PAD]' was removed: 2.",
  ]);
});
