// Checks a stored table against a model's schema. The warnings quote the data, so they are only shown on this phone.

import { categoryLookup } from "./categories.js";
import { parseDate, parseNumber } from "./cell_values.js";
import { rangeWarnings } from "./model_dictionary.js";

/** @import { Input, Schema, Target } from "./inference.js" */
/** @import { Column, Output, Samples } from "../types.js" */

/** @type {Record<string, string>} */
const TYPE_FAMILIES = { number: "numbers", "yes/no": "numbers", date: "dates", time: "times", words: "categories" };
const MAX_NAMES = 10;
/** A model with a declared schema skips the rows of an unknown class that has fewer than this, as in the guest. */
const MIN_CATEGORY_ROWS = 5;

/** @param {string[]} words @param {string[]} categories */
function findUnknown(words, categories) {
  const findCategory = categoryLookup(categories);
  return words.find((word) => findCategory(word) === undefined);
}

/** @param {Input | Target} expected @param {Column | Output} actual */
const checkUnit = ({ name, unit }, actual) =>
  unit && unit !== actual.unit ? [`column ‘${name}’ ${actual.unit ? `is in ${actual.unit}` : "has no unit below its name"}, but the model takes it in ${unit}`] : [];

/** @param {Input} input @param {Column} column */
function checkType({ name, kind }, column) {
  const [actual, expected] = [TYPE_FAMILIES[column.kind], TYPE_FAMILIES[kind]];
  return actual === expected ? [] : [`column ‘${name}’ has ${actual}, where the model takes ${expected}`];
}

/** @param {string[]} names of the model's inputs @param {Column[]} columns @param {string[]} empty the columns without any value */
function checkNames(names, columns, empty) {
  const present = new Set([...columns.map(({ name }) => name), ...empty]);
  const absent = names.filter((name) => !present.has(name)).map((name) => `‘${name}’`);
  return absent.length === 0 ? [] : [`the table has no column ${absent.slice(0, MAX_NAMES).join(", ")}, which the model needs`];
}

/** @param {Input} input @param {Column} column @param {number[]} values @param {(value: number) => number} round */
function checkInput(input, column, values, round) {
  const { name, kind, codes, missing = [] } = input;
  const legend = [...(codes ?? [])].slice(0, MAX_NAMES).map(([code, category]) => (code === category ? code : `${code} = ${category}`));
  const fix = legend.length > 0 ? `; check that the file uses the model's codes (${legend.join(", ")}), and choose it again` : "";
  const [wrongType] = checkType(input, column);
  if (wrongType) return [wrongType + fix];
  if (kind === "words") {
    const word = findUnknown(column.words ?? [], input.words ?? []);
    return word === undefined ? [] : [`the model does not know ‘${word}’ in column ‘${name}’; it matches no category${fix}`];
  }
  const isStored = (/** @type {number | null} */ value) => value !== null && values.includes(round(value));
  const code = column.kind !== "yes/no" && missing.find((text) => isStored(kind === "date" ? parseDate(text) : parseNumber(text, ".")));
  if (code) return [`${code} in column ‘${name}’ is stored as data, but is the model's code for a missing value; choose the file again`];
  const isMiscoded = (/** @type {number} */ value) => !Number.isNaN(value) && ((value !== 0 && value !== 1) || codes?.get(String(value)) === (value ? "no" : "yes"));
  if (codes && kind === "yes/no" && column.kind === "number" && values.some(isMiscoded)) return [`column ‘${name}’ has numbers, where the model takes yes or no${fix}`];
  return [...checkUnit(input, column), ...rangeWarnings(input, values, round)];
}

/** @param {Target} target @param {Output} output */
function checkTarget(target, output) {
  const [actual, expected] = [output, target].map(({ name, classes }) => `‘${name}’ as a ${classes ? "class" : "number"}`);
  if (actual !== expected) return [`the table predicts ${actual}, but the model predicts ${expected}`];
  const unknown = findUnknown(output.classes ?? [], target.classes ?? []);
  return unknown === undefined ? checkUnit(target, output) : [`the model does not know the class ‘${unknown}’; use one of ${target.classes?.slice(0, MAX_NAMES).join(", ")}`];
}

/**
 * Return, as a clause, why experiments leave a table out, or null if nothing is known to prevent training (PHONE-098).
 * @param {Samples} samples
 * @param {Schema | null} schema of the model on this phone
 * @param {{ columns: string[], target?: string } | null} invitation names the model's columns until the model arrives
 */
export function findTableMismatch({ y, columns, output, empty = [] }, schema, invitation) {
  if (columns === undefined || output === undefined) return null;
  if (schema === null) {
    if (invitation?.target === undefined) return null;
    if (invitation.target !== output.name) return `the table predicts ‘${output.name}’, but the model predicts ‘${invitation.target}’`;
    return checkNames(invitation.columns, columns, empty)[0] ?? null;
  }
  const byName = new Map(columns.map((column) => [column.name, column]));
  const differences = schema.inputs.flatMap((input) => {
    const column = byName.get(input.name);
    return column === undefined ? [] : [...checkType(input, column), ...checkUnit(input, column)];
  });
  const isFrequent = (/** @type {number} */ at) => y.filter((value) => value === (output.numbers?.[at] ?? at)).length >= MIN_CATEGORY_ROWS;
  const findClass = categoryLookup(schema.output.classes ?? []);
  const classes = output.classes?.filter((name, at) => findClass(name) === undefined && (!schema.source || isFrequent(at)));
  return [...checkTarget(schema.output, { ...output, classes }), ...checkNames(schema.inputs.map(({ name }) => name), columns, empty), ...differences][0] ?? null;
}

/** Return a warning for each difference between a table and a model. @param {Samples} samples @param {Schema | null} schema */
export function checkTable({ x, y, features, columns, output, empty = [] }, schema) {
  if (schema === null || columns === undefined || output === undefined) return [];
  const positions = new Map(columns.map(({ name }, at) => [name, at]));
  const [absent] = checkNames(schema.inputs.map(({ name }) => name), columns, empty);
  if (absent) return [`Warning: ${absent}.`];
  const warnings = schema.inputs.flatMap((input) => {
    const at = positions.get(input.name);
    return at === undefined ? [] : checkInput(input, columns[at], y.map((_, row) => x[row * features + at]), x instanceof Float32Array ? Math.fround : Number);
  });
  return [...checkTarget(schema.output, output), ...warnings].map((warning) => `Warning: ${warning}.`);
}
