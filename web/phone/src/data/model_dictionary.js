// The codes, missing values and ranges that a model declares for its inputs (DICT-040 to DICT-042).

import { categoryLookup } from "./categories.js";
import { formatValue, isMissing, parseDate, parseNumber } from "./cell_values.js";

/** @import { DecimalSeparator } from "./cell_values.js" */
/** @import { Input, Schema } from "./inference.js" */
/** @import { RawColumn } from "./table_import.js" */

const MAX_DEVIATIONS = 10;

/** Return the category of each code of a Table Schema field. @param {any} field @returns {Map<string, string>} */
const readCodes = ({ categories, constraints, trueValues = [], falseValues = [] }) =>
  new Map([
    ...(categories ?? constraints?.enum ?? []).map((/** @type {any} */ item) => [item.value ?? item, item.label ?? item]),
    ...trueValues.map((/** @type {string} */ code) => [code, "yes"]),
    ...falseValues.map((/** @type {string} */ code) => [code, "no"]),
  ]);

/** Return the range that a model knows. @param {Input} input @param {any} constraints @param {number[]} sampleBounds */
function findLimits({ kind, mean = 0, scale = 1 }, constraints, sampleBounds) {
  if (kind !== "number" && kind !== "date") return undefined;
  const [minimum, maximum] = [constraints?.minimum, constraints?.maximum].map((bound) => (typeof bound === "string" ? parseDate(bound) : bound));
  const ends = [mean, minimum ?? mean - MAX_DEVIATIONS * scale, maximum ?? mean + MAX_DEVIATIONS * scale];
  if (minimum === undefined && maximum === undefined) ends.push(...sampleBounds);
  return [Math.min(...ends), Math.max(...ends)];
}

/** Return a model's schema with the definitions of its inputs, or null if it has none. @param {Record<string, string>} metadata @returns {Schema | null} */
export function readSchema(metadata) {
  if (metadata.schema === undefined) return null;
  const byName = (/** @type {any[]} */ items = []) => new Map(items.map((item) => [item.name, item]));
  const fields = byName(JSON.parse(metadata.input_dictionary ?? "{}").fields);
  const sample = byName(JSON.parse(metadata.columns ?? "{}").features);
  const schema = JSON.parse(metadata.schema);
  const inputs = schema.inputs.map((/** @type {Input} */ input) => {
    const field = fields.get(input.name);
    const limits = findLimits(input, field?.constraints, sample.get(input.name)?.bounds ?? []);
    return { ...input, limits, ...(field && { codes: readCodes(field), missing: field.missingValues ?? [] }) };
  });
  const rule = metadata.threshold === undefined ? {} : { rule: { positive: metadata.positive_class ?? schema.output.classes?.at(-1), threshold: Number(metadata.threshold) } };
  return { ...schema, inputs, ...rule };
}

/** Check whether a cell is one of an input's missing-value codes. @param {Input} input @param {string} cell @param {DecimalSeparator} decimal */
export function isMissingCode({ missing = [] }, cell, decimal) {
  const value = missing.length > 0 ? parseNumber(cell, decimal) : null;
  return missing.some((code) => code === cell || (value !== null && value === parseNumber(code, ".")));
}

/**
 * Return a warning, as a clause, if an input has values outside its limits.
 * @param {Input} input
 * @param {number[]} values NaN for missing values
 * @param {(limit: number) => number} round rounds to the precision of the values
 */
export function rangeWarnings({ name, kind, unit, mean = 0, limits = [-Infinity, Infinity] }, values, round = Number) {
  const [low, high] = limits.map(round);
  const outside = values.filter((value) => value < low || value > high);
  if (outside.length === 0) return [];
  const format = (/** @type {number} */ value) => `${formatValue(value, kind, 6)} ${unit ?? ""}`.trim();
  const where = values.length > 1 ? ` in row ${values.indexOf(outside[0]) + 1} (${outside.length} of ${values.length} rows are affected)` : "";
  return [`‘${name}’ is ${format(outside[0])}${where}, outside the range that the model knows (around ${format(mean)}); check the unit and missing-value codes`];
}

/** Blank a column's missing-value codes, and replace its other codes if all are known. @param {RawColumn} column @param {Input} input @param {DecimalSeparator} decimal @returns {RawColumn} */
function decodeColumn(column, input, decimal) {
  const cells = column.cells.map((cell) => (isMissingCode(input, cell, decimal) ? "" : cell));
  const { codes } = input;
  if (!codes?.size) return { ...column, cells };
  const findCategory = categoryLookup([...new Set(codes.values())]);
  const decode = (/** @type {string} */ cell) => codes.get(cell) ?? codes.get(cell.replace(/[.,]0+$/, "")) ?? (/^[01]$/.test(cell) ? undefined : findCategory(cell));
  const categories = new Map([...new Set(cells)].map((cell) => [cell, decode(cell)]));
  // One foreign code puts all of them in doubt: 1 means something else among 0 and 1 than among 1 and 2.
  if ([...categories].some(([cell, category]) => category === undefined && !isMissing(cell))) return { ...column, cells };
  return { ...column, cells: cells.map((cell) => categories.get(cell) ?? cell), ...(input.kind === "words" && { categories: [...codes.values()] }) };
}

/**
 * Read columns under a model's dictionary. A table that lacks the model's target or one of its inputs is left unchanged.
 * @param {RawColumn[]} columns
 * @param {string} label the target column
 * @param {Schema | null} schema
 * @param {DecimalSeparator} decimal
 * @param {string[]} notes receives a note for each changed column
 */
export function applyDictionary(columns, label, schema, decimal, notes) {
  const inputs = schema?.output.name === label ? schema.inputs : [];
  const declared = new Map(inputs.filter(({ codes }) => codes).map((input) => [input.name, input]));
  if (columns.filter(({ name }) => declared.has(name)).length < inputs.length) return columns;
  return columns.map((column) => {
    const input = declared.get(column.name);
    if (input === undefined) return column;
    const decoded = decodeColumn(column, input, decimal);
    const row = decoded.cells.findIndex((cell, n) => cell !== column.cells[n]);
    if (row >= 0) notes.push(`Column ‘${column.name}’ is read with the model's codes: ‘${column.cells[row]}’ means ${decoded.cells[row] || "missing"}.`);
    return decoded;
  });
}
