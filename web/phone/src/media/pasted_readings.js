// Parses the readings that are typed or pasted into "Try the model", here and on the dashboard (DATASET-036).

import { isMissing, isNumber, parseNumber } from "../data/cell_values.js";
import { detectDecimalSeparator } from "../data/decimal_separator.js";
import { AmbiguousTableError, InvalidTableError } from "../data/import_errors.js";
import { InvalidFieldError } from "../data/inference.js";
import { parseTable } from "../data/table_import.js";
import { UnsuitableDataError } from "./model_input.js";
import { SOURCE_NAME } from "./recordings.js";
import { selectColumns, spellingKey } from "./series_columns.js";
import { mayHoldTimes, parseSeries } from "./series_import.js";
import { windowStarts } from "./series_samples.js";
import { sortRows } from "./series_times.js";

/** @typedef {Pick<import("./model_input.js").ModelInput, "columns" | "units">} ModelColumns */

const SEPARATOR = /[,;\t|]/;

/**
 * Return the last window of the text, oldest row first, in the model's column order.
 * Throw InvalidFieldError if the text has no such window, or is ambiguous.
 * @param {string} text
 * @param {ModelColumns} model without column names, all numbers form one row
 * @param {{ rows: number, columns: number }} size of the window
 * @returns {number[][]}
 */
export function parseReadings(text, model, size) {
  const lines = text.split(/\r\n|\r|\n/).filter((line) => line.trim() !== "");
  try {
    return model.columns !== null && isHeader(lines[0] ?? "", model.columns) ? readByName(lines, model, size) : readByPosition(lines, model, size);
  } catch (error) {
    if (error instanceof AmbiguousTableError) {
      throw new InvalidFieldError(`${error.message} Use commas between columns, plain numbers such as 1234.5, and dates such as 2026-03-01.`);
    }
    if (error instanceof InvalidTableError || error instanceof UnsuitableDataError) throw new InvalidFieldError(`Cannot use the readings: ${error.message}.`);
    throw error;
  }
}

/** Check whether a line has the model's column names, or words and no number. @param {string} line @param {string[]} names */
function isHeader(line, names) {
  const cells = line.split(SEPARATOR.test(line) ? SEPARATOR : " ").map((cell) => spellingKey(cell.replaceAll('"', "")));
  if (names.every((name) => cells.includes(spellingKey(name)))) return true;
  return !cells.some(isNumber) && cells.some((cell) => /\p{L}/u.test(cell) && !isMissing(cell));
}

/** @param {number} count @param {number} needed */
function requireRows(count, needed) {
  if (count < needed) throw new InvalidFieldError(`The model needs ${needed} ${needed === 1 ? "row" : "rows"}, but there ${count === 1 ? "is" : "are"} ${count}.`);
}

/** Read a table with a header, like a series' file. @type {(lines: string[], model: ModelColumns, size: { rows: number, columns: number }) => number[][]} */
function readByName(lines, model, size) {
  const hasSpaces = size.columns > 1 && !SEPARATOR.test(lines[0]) && !SEPARATOR.test(lines[1]?.replaceAll(",", "") ?? "");
  const separator = lines.some((line) => line.includes(",")) ? "\t" : ",";
  const text = lines.map((line) => (hasSpaces ? line.trim().replace(/\s+/g, separator) : line)).join("\n");
  const { table } = parseTable(text, { header: true });
  const keys = model.columns?.map(spellingKey) ?? [];
  const used = table.columns.filter((column) => keys.includes(spellingKey(column.name)) || mayHoldTimes(column)); // others must not raise questions
  const sources = table.columns.filter((column) => !used.includes(column) && SOURCE_NAME.test(column.name));
  const series = parseSeries("", { ...table, columns: [...used, ...sources] }, { words: sources.map(({ name }) => name) });
  const columns = selectColumns(model, series, "the table");
  const sorted = sortRows(series, model);
  if ([sorted.times[0], sorted.times.at(-1)].some(Number.isNaN)) throw new InvalidFieldError("The first or last row has no time. Add the time, or delete the row.");
  if (sorted.recordings.length > 1) throw new InvalidFieldError("The rows come from several sources or recordings. Enter the rows of one.");
  requireRows(sorted.order.length, size.rows);
  if (windowStarts(sorted, columns, size.rows).at(-1) !== sorted.order.length - size.rows) {
    throw new InvalidFieldError(`The newest ${size.rows === 1 ? "row" : `${size.rows} rows`} must be without gaps, repeated times or missing values.`);
  }
  return sorted.order.slice(-size.rows).map((row) => columns.map(({ values }) => values[row]));
}

/** Read rows of numbers in the model's order. @type {typeof readByName} */
function readByPosition(lines, model, size) {
  const separator = [";", "\t"].find((candidate) => lines.some((line) => line.trim().includes(candidate))) ?? ",";
  const split = lines.map((line) => (separator === "," ? line.trim().split(/\s*,\s*|\s+/) : line.split(separator).map((cell) => cell.trim())));
  for (const cells of split) while (cells.at(-1) === "") cells.pop();
  const rows = model.columns === null ? [split.flat()] : split;
  const decimal = detectDecimalSeparator({ separator, columns: [{ name: "", unit: "", cells: rows.flat() }], notes: [] }, {});
  const advice = model.columns === null ? "" : " If there are other columns, such as a time, add a header row.";
  const numbers = rows.map((cells, row) => {
    if (cells.length !== size.columns) throw new InvalidFieldError(`Each row needs ${size.columns} numbers, but one has ${cells.length}. Use a decimal point.${advice}`);
    return cells.map((cell) => {
      const value = isMissing(cell) && row < rows.length - size.rows ? NaN : parseNumber(cell, decimal);
      if (value === null) throw new InvalidFieldError(cell === "" ? "A row has an empty cell." : `‘${cell}’ is not a number that the model can take.`);
      return value;
    });
  });
  requireRows(numbers.length, size.rows);
  return numbers.slice(-size.rows);
}
