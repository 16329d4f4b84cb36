// A pretrained model's own tokenizer, run by Hugging Face's library (specs/datasets.md, DATASET-060 to DATASET-063).

import { UnsuitableDataError } from "./model_input.js";
import { normalizeText } from "./tokenizer.js";

/**
 * @typedef {object} PretrainedSpec
 * @property {"pretrained"} type
 * @property {string} digest
 * @property {string} definition the content of tokenizer.json
 * @property {number} size
 * @property {number} pad
 * @property {number[]} prefix
 * @property {number[]} suffix
 * @property {[string, number[]][]} checks texts and their known tokens
 */
/** @typedef {(text: string) => number[]} Encoder */

const SUPPLEMENTARY_IDEOGRAPH = /[\u{20000}-\u{2a6df}\u{2a700}-\u{2b81f}\u{2b920}-\u{2ceaf}\u{2f800}-\u{2fa1f}]/gu;
const FIX = "update the browser, or import the texts on another device with `roost data import`";

/** @type {{ key: string, encode: Encoder } | undefined} */
let cached;

export const loadTokenizerLibrary = () => import("@huggingface/tokenizers");

/**
 * Rewrite the characters that the JavaScript library normalizes differently from the Rust one.
 * @param {string} text
 * @param {any} normalizer its entry in tokenizer.json
 * @returns {string}
 */
function alignWithRust(text, normalizer) {
  if (normalizer?.type === "Sequence") return normalizer.normalizers.reduce(alignWithRust, text);
  const lowercases = normalizer?.lowercase || normalizer?.type === "Lowercase";
  const folded = lowercases ? text.replaceAll("Σ", "σ") : text; // toLowerCase would give a final sigma
  return normalizer?.handle_chinese_chars ? folded.replace(SUPPLEMENTARY_IDEOGRAPH, " $& ") : folded;
}

/** @param {PretrainedSpec} spec @returns {Promise<Encoder>} */
async function createEncoder({ definition }) {
  const { Tokenizer } = await loadTokenizerLibrary().catch(() => {
    throw new UnsuitableDataError("this phone cannot download the tokenizer library; reload the page");
  });
  try {
    const fields = JSON.parse(definition);
    const engine = new Tokenizer({ ...fields, post_processor: null, decoder: null }, {});
    const nextLine = fields.normalizer?.clean_text ? "" : "\n";
    return (text) => {
      const cleaned = normalizeText(text).replace(/\p{Cs}/gu, "\ufffd").replaceAll("\x85", nextLine);
      return engine.encode(alignWithRust(cleaned, fields.normalizer)).ids;
    };
  } catch (error) {
    throw new UnsuitableDataError(`this browser cannot run the model's tokenizer (${String(error).slice(0, 100)}); ${FIX}`);
  }
}

/** Return a function that converts text to tokens, after checking it against the model's known answers. @param {PretrainedSpec} spec */
export async function pretrainedEncoder(spec) {
  const key = spec.definition;
  if (cached?.key !== key) cached = { key, encode: await createEncoder(spec) };
  const { encode } = cached;
  if (spec.checks.some(([text, tokens]) => String(encode(text).filter((token) => token !== spec.pad)) !== String(tokens))) {
    throw new UnsuitableDataError(`this browser tokenizes text differently from the machine that converted the model; ${FIX}`);
  }
  return encode;
}

/** Return a phrase that names the padding token in messages. @param {PretrainedSpec} spec */
export function describePad({ definition, pad }) {
  const token = JSON.parse(definition).added_tokens?.find((/** @type {{ id: number }} */ { id }) => id === pad);
  return `the model's padding token${token ? ` '${token.content}'` : ""}`;
}

/** Return the first tokens and the special ones, padded on the right. @param {PretrainedSpec} spec @param {number[]} tokens @param {number} length */
export function pretrainedSample({ prefix, suffix, pad }, tokens, length) {
  const sample = [...prefix, ...tokens.slice(0, length - prefix.length - suffix.length), ...suffix];
  return Array.from({ length }, (_, n) => sample[n] ?? pad);
}
