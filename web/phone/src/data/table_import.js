// Table import. Follows the rules of `roost data import`, but supports fewer formats. Ambiguous or unsupported content
// is put to the user as a question, or rejected with a message that names it.

import { mergeSpellings } from "./categories.js";
import { joinedLineNotes, mostFrequent, splitRows } from "./csv_parser.js";
import { detectDecimalSeparator } from "./decimal_separator.js";
import { findHeader, fractionMatching, isValue } from "./header_detection.js";
import { InvalidTableError, AmbiguousTableError, mergeAnswers } from "./import_errors.js";
import { askAboutIdentifiers, exposureNotes, leakageNotes, privacyNotes } from "./identifiers.js";
import { encodeTarget } from "./target_column.js";
import { applyDictionary } from "./model_dictionary.js";
import { needsFloat64 } from "./npy.js";
import { areRowNumbers, endsWithTotals, isIndex } from "./row_filters.js";
import { decodeTable } from "./table_encoding.js";
import { categoryNotes, codeNotes, featureNotes, holdoutNotes, imputationNotes, sentinelNotes, singleClassNotes, storedNotes } from "./table_notes.js";
import { firstDayOfMonth, parseDate, detectDateOrder, parseTime, isMissing, isNumber, isBoolean, parseNumber, parseBoolean } from "./cell_values.js";

/** @import { Answers } from "./import_errors.js" */
/** @import { DecimalSeparator } from "./cell_values.js" */
/** @import { Schema } from "./inference.js" */
/** @import { Column, Samples } from "../types.js" */

const MAX_CATEGORIES = 1000;
const MAX_INVALID_FRACTION = 0.2; // up to this fraction of unparsable cells (a sensor's ERR) does not make a column categorical
const MAX_EXAMPLES = 3;
const POSSIBLE_CATEGORY = /^(?:none|nil|na|n\/a|-)$/i; // missing-value markers that are also common categories

/** @typedef {{ name: string, unit: string, cells: string[], categories?: string[] }} RawColumn `categories` are declared by a model */
/** @typedef {{ separator: string, columns: RawColumn[], notes: string[] }} Table */

const quoted = (/** @type {string[]} */ words) => words.slice(0, MAX_EXAMPLES).map((word) => `‘${word}’`).join(", ");

/**
 * Parse a file into columns.
 * @param {Uint8Array} bytes
 * @param {Answers} answers
 * @returns {Table}
 */
export function openTable(bytes, answers = {}) {
  const { text, notes } = decodeTable(bytes, answers);
  const { table, data } = parseTable(text, answers);
  table.notes.push(...joinedLineNotes(table.separator, data), ...notes);
  return table;
}

/**
 * Parse text into a table, and also return its header and data rows.
 * @param {string} text
 * @param {Answers} answers
 */
export function parseTable(text, answers) {
  const { separator, rows } = splitRows(text);
  const [width] = mostFrequent(rows.map(({ cells }) => cells.length));
  const { names, units, data, titles } = findHeader(rows, width, answers.header, /^\s*"/.test(text));
  if (data.length === 0) throw new InvalidTableError("the file has a header but no rows");
  for (const { cells, line } of data) {
    if (cells.length < width || cells.slice(width).some((cell) => cell !== "")) {
      throw new InvalidTableError(`line ${line}: expected ${width} cells, got ${cells.length}`);
    }
  }
  const isArray = !/^\s*"/.test(text) && data[0].cells.every((cell) => isNumber(cell) || isMissing(cell));
  const bare = names[0].replace(/^# +(?!of )/i, ""); // as numpy.savetxt writes a header
  if (isArray && !names.includes(bare)) names[0] = bare;
  const duplicate = names.find((name, n) => name !== "" && names.indexOf(name) !== n);
  if (duplicate !== undefined) throw new InvalidTableError(`duplicate column ‘${duplicate}’`);
  const columns = names.map((name, at) => ({ name, unit: units[at], cells: data.map(({ cells }) => cells[at]) }));
  const notes = titles.length > 0 ? [`Skipped the text above the table: ${quoted(titles)}.`] : [];
  return { table: { separator, notes, columns: columns.filter((column, at) => !isIgnorable(column, names, at, notes)) }, names, data };
}

/**
 * Check whether an unnamed column is empty or an index. Any other unnamed column is given a name.
 * @param {RawColumn} column
 * @param {string[]} names
 * @param {number} at
 * @param {string[]} notes
 */
function isIgnorable(column, names, at, notes) {
  if (column.name !== "" && !isIndex(column.name)) return false;
  if (column.cells.every(isMissing)) return true;
  if ([0, 1].some((first) => column.cells.every((cell, n) => cell === String(n + first)))) {
    notes.push(`Column ${at + 1} is a row counter and was excluded.`);
    return true;
  }
  if ((names.slice(0, at).every((name) => name === "") || column.name !== "") && areRowNumbers(column)) {
    notes.push(`Column ${at + 1} contains row numbers and was excluded.`);
    return true;
  }
  if (column.name !== "") return false;
  if (column.cells.length > 3 && !column.cells.some(isValue) && new Set(column.cells).size === column.cells.length) {
    notes.push(`Column ${at + 1} contains row names and was excluded.`);
    return true;
  }
  column.name = `column ${at + 1}`;
  while (names.includes(column.name)) column.name += " without a name";
  return false;
}

/** Check whether a cell is missing, given the markers that the user kept. @param {string} name @param {string} cell @param {Answers} answers */
const isMissingIn = (name, cell, answers) => isMissing(cell) && !answers.notMissing?.includes(`${name}=${cell}`);

/**
 * Ask whether a marker such as None is a category, unless the column holds numbers, dates or times.
 * @param {RawColumn} column
 * @param {Answers} answers
 */
function askAboutMarkers({ name, cells }, answers) {
  const distinct = [...new Set(cells)];
  const answered = [...(answers.missing ?? []), ...(answers.notMissing ?? [])];
  const marker = distinct.find((cell) => POSSIBLE_CATEGORY.test(cell) && !answered.includes(`${name}=${cell}`));
  if (marker === undefined || distinct.length > MAX_CATEGORIES) return;
  if (!answers.words?.includes(name) && fractionMatching(cells, isValue) > 0.5) return;
  throw new AmbiguousTableError(`Is ‘${marker}’ in column ‘${name}’ a category or a missing value?`, [
    ["Use as a category", { notMissing: [`${name}=${marker}`] }],
    ["Treat as missing", { missing: [`${name}=${marker}`] }],
  ]);
}

/** Check whether cells may be numbers in a format that this page cannot parse. @param {string[]} distinct @param {string[]} cells */
const mayBeNumbers = (distinct, cells) =>
  distinct.filter((cell) => /\p{Nd}/u.test(cell)).length * 2 > distinct.length || fractionMatching(cells, (cell) => /^\p{Nd}/u.test(cell)) >= 1 - MAX_INVALID_FRACTION;

/** @typedef {{ column: Column, values: number[] }} ParsedColumn a parsed column; NaN for missing values */

/**
 * Convert a column to numbers. Return null if it is empty or has too many categories.
 * @param {RawColumn} column
 * @param {DecimalSeparator} decimal
 * @param {Answers} answers
 * @returns {ParsedColumn | null}
 */
function parseColumn({ name, unit, cells, categories }, decimal, answers) {
  const present = cells.filter((cell) => !isMissingIn(name, cell, answers));
  if (present.length === 0) return null;
  const withUnit = unit ? { unit } : {};
  const isCategorical = answers.words?.includes(name) || present.some(isMissing);
  if (!isCategorical) {
    const values = cells.map((cell) => (isMissing(cell) ? NaN : (parseNumber(cell, decimal) ?? Infinity)));
    if (!values.includes(Infinity)) return { column: { name, kind: "number", ...withUnit }, values };
  }
  const distinct = [...new Set(present)];
  const first = answers.dates ?? detectDateOrder(distinct);
  /** @type {[string, string, (cell: string) => number | null][]} */
  const kinds = [
    ["number", "numbers", (cell) => parseNumber(cell, decimal)],
    ["date", "dates", (cell) => parseDate(cell, first ?? "day")],
    ["time", "times", (cell) => parseTime(cell)],
  ];
  for (const [kind, plural, read] of isCategorical ? [] : kinds) {
    const invalid = present.filter((cell) => read(cell) === null);
    if (invalid.length > MAX_INVALID_FRACTION * present.length) continue;
    if (invalid.length > 0) {
      const others = [...new Set(invalid)];
      throw new AmbiguousTableError(`Column ‘${name}’ contains ${plural}, but also ${quoted(others)}.`, [
        ["Treat as missing", { missing: others }],
        ["Exclude the column", { leaveOut: [name] }],
      ]);
    }
    if (kind === "date" && first === null) {
      throw new AmbiguousTableError(`Which comes first in ${distinct[0]} (column ‘${name}’)?`, [
        ["The day", { dates: "day" }],
        ["The month", { dates: "month" }],
      ]);
    }
    const values = cells.map((cell) => (isMissing(cell) ? NaN : (read(cell) ?? NaN)));
    return { column: { name, kind, ...withUnit }, values };
  }
  if (!categories && isBoolean(distinct)) {
    const values = cells.map((cell) => (isMissing(cell) ? NaN : parseBoolean(cell)));
    return { column: { name, kind: "yes/no" }, values };
  }
  if (!isCategorical && mayBeNumbers(distinct, present)) {
    throw new AmbiguousTableError(`Column ‘${name}’ contains ${quoted(distinct)}, which this page cannot parse as numbers.`, [
      ["Use as categories", { words: [name] }],
      ["Exclude the column", { leaveOut: [name] }],
    ]);
  }
  if (distinct.length > MAX_CATEGORIES) return null;
  const indexes = new Map(distinct.map((word, index) => [word, index]));
  return { column: { name, kind: "words", words: distinct, ...withUnit }, values: cells.map((cell) => indexes.get(cell) ?? NaN) };
}

/** Drop the excluded columns, and blank the cells that the user marked as missing. @param {Table} table @param {Answers} answers @param {string} [label] */
function applyAnswers(table, answers, label) {
  const missingMarkers = new Set(answers.missing ?? []);
  return table.columns
    .filter(({ name }) => name === label || !answers.leaveOut?.includes(name))
    .map((column) => ({ ...column, cells: column.cells.map((cell) => (missingMarkers.has(cell) ? "" : cell)) }));
}

/** Convert a table's usable columns to numbers. @param {Table} table @param {Answers} answers @returns {ParsedColumn[]} */
export function parseColumns(table, answers) {
  const columns = applyAnswers(table, answers);
  const decimal = detectDecimalSeparator({ ...table, columns }, answers);
  return columns.flatMap((column) => parseColumn(column, decimal, answers) ?? []);
}

/** @param {ParsedColumn[]} columns @param {number[]} rows ascending indexes */
const takeRows = (columns, rows) => columns.map(({ column, values }) => ({ column, values: rows.length === values.length ? values : rows.map((row) => values[row]) }));

/** Select the labeled rows, except a last one that sums them or all rows. @param {ParsedColumn[]} columns @param {ParsedColumn} target @param {string[]} notes */
function selectRows(columns, { column, values }, notes) {
  const isLabeled = (/** @type {number} */ row) => !Number.isNaN(values[row]);
  const all = [...values.keys()];
  if (endsWithTotals(columns) || endsWithTotals(takeRows(columns, all.filter((row) => isLabeled(row) || row === all.length - 1)))) {
    all.pop();
    notes.push("The last row contains totals and was excluded.");
  }
  const rows = all.filter(isLabeled);
  const hasUnlabeled = rows.length < all.length;
  if (hasUnlabeled) notes.push(`${all.length - rows.length} rows without ‘${column.name}’ were excluded.`);
  return { rows, hasUnlabeled };
}

/**
 * Convert a table to training samples, with notes for the user.
 * @param {Table} table
 * @param {string} label the target column
 * @param {Answers} given
 * @param {Schema | null} schema the schema of this phone's model, whose dictionary applies to a table with its columns
 * @returns {{ samples: Samples, notes: string[] }}
 */
export function samplesOf(table, label, given = {}, schema = null) {
  const kept = applyAnswers(table, given, label);
  const decimal = detectDecimalSeparator({ ...table, columns: kept }, given);
  const notes = [...table.notes];
  const columns = applyDictionary(kept, label, schema, decimal, notes);
  const declared = columns.filter(({ categories }) => categories).map(({ name }) => name);
  const notMissing = columns.flatMap(({ name, categories = [] }) => categories.filter(isMissing).map((marker) => `${name}=${marker}`));
  const answers = mergeAnswers(given, { words: declared, notMissing });
  /** @type {string[]} */
  const empty = [];
  /** @type {ParsedColumn[]} */
  const parsedColumns = [];
  const labels = columns.find(({ name }) => name === label);
  const isEmpty = (/** @type {RawColumn} */ { name, cells }) =>
    cells.every((cell, row) => isMissingIn(name, cell, answers) || (labels !== undefined && isMissingIn(label, labels.cells[row], answers)));
  // Months in the label are classes.
  const answersFor = (/** @type {RawColumn} */ column) => (column === labels && column.cells.some(firstDayOfMonth) ? { ...answers, words: [label] } : answers);
  for (const column of columns) askAboutMarkers(column, answers);
  for (const column of columns) {
    const parsed = isEmpty(column) ? null : parseColumn(column, decimal, answersFor(column));
    if (parsed !== null && column.name !== label && !answers.words?.includes(column.name)) askAboutIdentifiers(parsed);
    if (parsed !== null) parsedColumns.push(parsed);
    else if (column.name === label) throw new InvalidTableError(`column ‘${label}’ cannot be the target: it is empty or has too many distinct values`);
    else if (isEmpty(column)) empty.push(column.name);
    else notes.push(`Column ‘${column.name}’ was excluded: it has too many distinct values.`);
  }
  const at = parsedColumns.findIndex(({ column }) => column.name === label);
  if (at < 0) throw new InvalidTableError(`there is no column ‘${label}’`);
  if (parsedColumns.length === 1) throw new InvalidTableError(`the table has no feature columns besides ‘${label}’`);
  const { rows, hasUnlabeled } = selectRows(parsedColumns, parsedColumns[at], notes);
  const features = takeRows(parsedColumns, rows).map((parsed) => mergeSpellings(parsed, notes));
  const [target] = features.splice(at, 1);
  const { output, y } = encodeTarget(target, answers);
  const isFloat64 = features.some(({ column, values }) => column.kind !== "words" && needsFloat64(values));
  const x = new (isFloat64 ? Float64Array : Float32Array)(rows.length * features.length);
  features.forEach(({ values }, index) => values.forEach((value, row) => (x[row * features.length + index] = value)));
  if (empty.length > 0) notes.push(`Empty columns: ${quoted(empty)}.`);
  if (hasUnlabeled) notes.push(...singleClassNotes(output));
  const [stored, inputs] = [[...features, target], features.map(({ column }) => column)];
  notes.push(...sentinelNotes(stored), ...storedNotes(stored), ...codeNotes(features, columns), ...holdoutNotes(output, y));
  notes.push(...features.flatMap(featureNotes), ...imputationNotes(features), ...categoryNotes([...inputs, target.column]));
  notes.push(...stored.filter(({ column }) => !declared.includes(column.name)).flatMap(privacyNotes), ...exposureNotes(inputs));
  notes.push(...leakageNotes(table.columns.filter(({ name }) => name !== label), rows));
  const samples = { x, y, features: features.length, columns: inputs, output };
  return { samples: empty.length > 0 ? { ...samples, empty } : samples, notes };
}
