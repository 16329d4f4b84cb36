// Errors raised during table import: invalid files, and ambiguities that the user must resolve.

/** @import { DecimalSeparator, DateOrder } from "./cell_values.js" */

/**
 * The user's answers to questions about a file.
 * @typedef {object} Answers
 * @property {DecimalSeparator} [decimal]
 * @property {string} [encoding] the encoding of a file that is not Unicode
 * @property {boolean} [header]
 * @property {DateOrder} [dates]
 * @property {"classes" | "number"} [predict]
 * @property {string[]} [missing] strings that denote a missing value
 * @property {string[]} [notMissing] missing-value markers to keep as categories, as `column=marker`
 * @property {string[]} [leaveOut] columns to exclude
 * @property {string[]} [words] columns to treat as categorical
 */

/** The file cannot be imported; the message gives the location and the reason. */
export class InvalidTableError extends Error {}

/** The file has two possible interpretations, and the user must choose one. */
export class AmbiguousTableError extends Error {
  /** @param {string} text @param {[string, Answers][]} choices each choice's label and the answer it sets */
  constructor(text, choices) {
    super(text);
    this.choices = choices;
  }
}

/** @param {Answers} answers @param {Answers} more @returns {Answers} */
export function mergeAnswers(answers, more) {
  const lists = /** @type {const} */ (["missing", "notMissing", "leaveOut", "words"]);
  const joined = lists.map((name) => [name, [...(answers[name] ?? []), ...(more[name] ?? [])]]);
  return { ...answers, ...more, ...Object.fromEntries(joined) };
}
