// Interprets the target column as classification or regression.

import { AmbiguousTableError } from "./import_errors.js";

/** @import { Answers } from "./import_errors.js" */
/** @import { ParsedColumn } from "./table_import.js" */
/** @import { Output } from "../types.js" */

const MAX_LABEL = 100_000;
const MAX_EXAMPLES = 3;

/**
 * Describe the target column and encode its values.
 * @param {ParsedColumn} label
 * @param {Answers} said
 * @returns {{ output: Output, y: number[] }}
 */
export function encodeTarget({ column: { name, kind, unit, words = [] }, values }, { predict }) {
  const distinct = [...new Set(values)].sort((one, other) => one - other);
  if (kind === "words") {
    const classes = [...new Set(distinct.map((index) => words[index]))].sort();
    const indexes = words.map((word) => classes.indexOf(word));
    return { output: { name, kind: "classes", classes, ...(unit && { unit }) }, y: values.map((value) => indexes[value]) };
  }
  if (kind === "yes/no") {
    const classes = distinct.map((value) => (value ? "yes" : "no"));
    return { output: { name, kind: "classes", classes }, y: values.map((value) => distinct.indexOf(value)) };
  }
  const number = { output: { name, kind: "number", ...(unit && { unit }) }, y: values };
  const areIntegers = distinct.every(Number.isInteger);
  if (predict === "number" || (predict === undefined && (kind !== "number" || !areIntegers))) return number;
  if (predict === undefined && looksLikeNumbers(distinct, values.length)) {
    const question = `‘${name}’ has ${distinct.length} distinct values in ${values.length} rows, such as ${distinct.slice(0, MAX_EXAMPLES).join(", ")}. What should the model predict?`;
    throw new AmbiguousTableError(question, [
      ["A number (regression)", { predict: "number" }],
      ["A class (classification)", { predict: "classes" }],
    ]);
  }
  if (distinct.some((value) => Math.abs(value) > Number.MAX_SAFE_INTEGER)) {
    throw new AmbiguousTableError(`‘${name}’ has numbers of more than 15 digits, which cannot be stored exactly.`, [["Use as categories", { words: [name] }]]);
  }
  const classes = distinct.map(String);
  const isNumbered = areIntegers && distinct[0] >= 0 && distinct[distinct.length - 1] <= MAX_LABEL;
  const output = { name, kind: "classes", classes, ...(unit && { unit }), ...(isNumbered && { numbers: distinct }) };
  return { output, y: isNumbered ? values : values.map((value) => distinct.indexOf(value)) };
}

/** @param {number[]} distinct sorted @param {number} rows */
function looksLikeNumbers(distinct, rows) {
  const [min, max] = [distinct[0], distinct[distinct.length - 1]];
  if ((min === 0 || min === 1) && max - min + 1 === distinct.length) return false;
  if (distinct.length > 20) return distinct.length * 5 > rows;
  return max >= 100 && distinct.length * 2 > rows;
}
