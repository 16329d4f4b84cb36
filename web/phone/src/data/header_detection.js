// Locates a table's header, its units and its first row of data.

import { firstDayOfMonth, isMissing, isNumber, parseDate, parseTime } from "./cell_values.js";
import { AmbiguousTableError, InvalidTableError } from "./import_errors.js";

/** @import { Row } from "./csv_parser.js" */

const SAMPLED_ROWS = 1000;
const NO_UNIT = /^[-:=\u2013\u2014]+$/;

export const fractionMatching = (/** @type {string[]} */ cells, /** @type {(cell: string) => boolean} */ predicate) => {
  const filled = cells.filter((cell) => !isMissing(cell));
  return filled.length === 0 ? 0 : filled.filter(predicate).length / filled.length;
};
export const isValue = (/** @type {string} */ cell) => isNumber(cell) || (parseDate(cell) !== null && firstDayOfMonth(cell) === null) || parseTime(cell) !== null;

/**
 * Locate the header. Data starts at the first row with values in the columns where most rows have them. The fullest row
 * above it holds the column names, with titles above it and units below it.
 * @param {Row[]} rows
 * @param {number} width
 * @param {boolean | undefined} hasHeader whether the file has a header; undefined if the user has not been asked
 * @param {boolean} isQuoted whether the names are quoted
 */
export function findHeader(rows, width, hasHeader, isQuoted) {
  const full = rows.filter(({ cells }) => cells.length >= width);
  const later = full.slice(Math.floor(full.length / 2), Math.floor(full.length / 2) + SAMPLED_ROWS);
  const valueColumns = [...Array(width).keys()].filter((at) => fractionMatching(later.map(({ cells }) => cells[at]), isValue) > 0.5);
  const isData = ({ cells = [""] }) => fractionMatching(valueColumns.map((at) => cells[at] ?? ""), isValue) > 0.5;
  let from = valueColumns.length > 0 ? rows.findIndex(isData) : rows.indexOf(full[0]) + 1;
  if (from === 0 && hasHeader === undefined) {
    const line = rows[0].cells.slice(0, width).join(", ");
    throw new AmbiguousTableError(`The first line (${line}) looks like data, not column names.`, [
      ["Treat as data", { header: false }],
      ["Treat as column names", { header: true }],
    ]);
  }
  const none = new Array(width).fill("");
  // A row with categories but no numbers is data: a line of units would have text above the numbers.
  const lacksNumbers = ({ cells = [""] }) => cells.length >= width && valueColumns.every((n) => isMissing(cells[n]));
  if (hasHeader === false) {
    const first = rows.slice(0, from).findIndex((row) => lacksNumbers(row) && row.cells.filter(Boolean).length > 1);
    if (first >= 0) from = first;
    return { names: none.map((_, at) => String(at + 1)), units: none, data: rows.slice(from), titles: [] };
  }
  from = Math.max(from, 1);
  const filled = rows.slice(0, from).map(({ cells }) => Math.min(width, cells.filter((cell) => cell !== "").length));
  const at = filled.indexOf(Math.max(...filled));
  // One odd cell in the first row of data does not make it a line of units.
  const hasCategories = ({ cells = [""] }) => cells.some((cell, n) => rows[at].cells[n] && !isMissing(cell) && /[\p{L}\d]/u.test(cell));
  const below = rows
    .slice(at + 1, from)
    .findIndex((row) => valueColumns.some((n) => isValue(row.cells[n] ?? "")) || (lacksNumbers(row) && hasCategories(row)));
  if (below >= 0) from = at + 1 + below;
  if (from - at > 2) {
    throw new InvalidTableError(`line ${rows[at + 2].line}: expected column names, units or data; delete any lines that are not part of the table`);
  }
  const [names, units = []] = rows.slice(at, from).map(({ cells }) => cells);
  const titles = rows.slice(0, at).map(({ cells }) => cells.filter((cell) => cell !== "").join(" "));
  const padded = (/** @type {string[]} */ cells) => none.map((_, n) => cells[n] ?? "");
  return { names: completeNames(padded(names), names.length, rows.slice(from), isQuoted), units: padded(units.map((unit) => (NO_UNIT.test(unit) || isMissing(unit) ? "" : unit))), data: rows.slice(from), titles };
}

/**
 * Return a name for every column. R omits the name of the leading row-names column.
 * @param {string[]} names padded to the table's width
 * @param {number} count the number of names in the file
 * @param {Row[]} data
 * @param {boolean} isQuoted
 */
function completeNames(names, count, data, isQuoted) {
  const width = names.length;
  if (count >= width || data.some(({ cells }) => cells.length >= width && cells[width - 1] === "")) return names;
  const areRows = new Set(data.map(({ cells }) => cells[0])).size === data.length;
  if (isQuoted && count === width - 1 && areRows) return ["", ...names.slice(0, count)];
  throw new InvalidTableError(`the header has ${count} names for ${width} columns; name every column`);
}
