// Recognizes times that are written as plain numbers (specs/datasets.md, DATASET-038).

import { parseDate } from "../data/cell_values.js";

const COMPACT = /^((?:1[89]|20)\d\d)(\d\d)(\d\d)?([01]\d|2[0-4])?([0-5]\d)?([0-5]\d)?$/;
const UNIX = /^1\d{9}(\d{3}){0,3}([.,]\d+)?$/;
const YEAR = /^(1[5-9]|20)\d\d$/;
const TIME_WORD = /time|date|datum|zeit|stamp|epoch|month|day|year|period|yyyy|created|updated|changed|(^|_)(at|ts|dt|t)$/i;

/** Convert numbers such as 202603 or 202603020050 to days since 1970; null unless all fit. @param {Float64Array} numbers */
export function parseCompactDates(numbers) {
  const days = numbers.slice();
  for (const [row, number] of numbers.entries()) {
    if (Number.isNaN(number)) continue;
    const [, year, month, day = "01", hour = "00", minute = "00", second = "00"] = COMPACT.exec(String(number)) ?? [];
    const value = parseDate(`${year}-${month}-${day} ${hour}:${minute}:${second}`);
    if (value === null) return null;
    days[row] = value;
  }
  return days;
}

/** Check whether a column is fine enough to order rows, unlike the month of daily readings. @param {string[]} cells */
export const changesWithMostRows = (cells) => 2 * cells.slice(1).filter((cell, n) => cell !== cells[n]).length > cells.length;

/** Check whether a column holds Unix times, years or compact dates. @param {string} name @param {string[]} cells without empty ones */
export function holdsNumericTimes(name, cells) {
  if (!TIME_WORD.test(name) || !changesWithMostRows(cells)) return false;
  if (/^year$/i.test(name) && cells.every((cell) => YEAR.test(cell))) return new Set(cells).size === cells.length;
  return cells.every((cell) => UNIX.test(cell)) || (cells.every((cell) => COMPACT.test(cell)) && parseCompactDates(Float64Array.from(cells, Number)) !== null);
}
