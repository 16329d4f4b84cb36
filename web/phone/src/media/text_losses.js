// Reports the parts of texts that a classifier does not receive (specs/datasets.md, DATASET-064).

import { describePad, pretrainedEncoder } from "./pretrained_tokenizer.js";
import { textEncoder } from "./tokenizer.js";

/** @import { TokenizerSpec } from "./tokenizer.js" */

/**
 * Convert texts to tokens, and report truncation and removed padding tokens: `notes` for each text, and `findings` for all.
 * @param {TokenizerSpec} spec
 * @param {string[]} texts
 * @param {number} length the number of tokens in a sample; Infinity if texts are not truncated
 */
export async function encodeTexts(spec, texts, length) {
  const isPretrained = spec.type === "pretrained";
  const verbatim = texts.map(isPretrained ? await pretrainedEncoder(spec) : textEncoder(spec));
  const capacity = isPretrained ? length - spec.prefix.length - spec.suffix.length : length;
  const sequences = isPretrained ? verbatim.map((tokens) => tokens.filter((token) => token !== spec.pad)) : verbatim;
  const hasPad = verbatim.map((tokens) => isPretrained && tokens.slice(0, capacity).includes(spec.pad));
  const pad = isPretrained && hasPad.includes(true) ? describePad(spec) : "";
  const losses = [
    {
      code: "truncated",
      affects: sequences.map((tokens) => tokens.length > capacity),
      note: `the text was truncated to its first ${length} tokens`,
      summary: `Texts truncated to their first ${length} tokens`,
    },
    { code: "padding", affects: hasPad, note: `${pad} was removed`, summary: `Texts from which ${pad} was removed` },
  ].filter(({ affects }) => affects.includes(true));
  return {
    sequences,
    notes: texts.map((_, n) => losses.filter(({ affects }) => affects[n]).map(({ note }) => note)),
    findings: losses.map(({ code, affects, summary }) => ({ code, text: `${summary}: ${affects.filter(Boolean).length}.` })),
  };
}
