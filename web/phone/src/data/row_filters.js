// Detects table content that is not training data: pandas and R index columns, and a totals row.

import { isMissing } from "./cell_values.js";

const INDEX = /^(__index_level_\d+__|Unnamed: 0(\.\d+)*|\.\.\.1)$/;

/**
 * Check whether a name is one that pandas or R gives to an unnamed column.
 * @param {string} name
 */
export const isIndex = (name) => INDEX.test(name);

/**
 * Check whether a column holds row numbers: integers that are often distinct or mostly increasing.
 * @param {{ name: string, cells: string[] }} column
 */
export function areRowNumbers({ name, cells }) {
  const present = cells.filter((cell) => !isMissing(cell));
  if (!present.every((cell) => /^\d+(\.0)?$/.test(cell))) return false;
  if (2 * present.length <= cells.length) return false; // an index has no gaps
  const numbers = present.map(Number);
  const decreases = numbers.filter((number, n) => n > 0 && number <= numbers[n - 1]).length;
  return name.startsWith("__") || new Set(numbers).size * 3 > numbers.length || decreases * 3 < numbers.length;
}

/**
 * Check whether the last row is the total of the rows above it, in at least two columns.
 * @param {import("./table_import.js").ParsedColumn[]} columns
 */
export function endsWithTotals(columns) {
  const rows = columns[0].values.length - 1;
  if (rows < 3) return false;
  const pairs = columns
    .filter(({ column, values }) => column.kind === "number" && !Number.isNaN(values[rows]))
    .map(({ values }) => [values.slice(0, rows).reduce((sum, value) => sum + (value || 0), 0), values[rows]])
    .filter(([sum, last]) => sum !== 0 || last !== 0);
  return pairs.length > 1 && pairs.every(([sum, last]) => Math.abs(sum - last) <= 1e-6 * Math.abs(last));
}
