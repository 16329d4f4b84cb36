// Notes on the stored columns of a table, as in roost.tables.importing.quality_checks.

import { formatValue } from "./cell_values.js";
import { isIdHeader, isPersonalHeader } from "./identifiers.js";
import { findSentinels } from "./sentinel_values.js";
import { checkStored, valueRange } from "./stored_checks.js";

/** @import { ParsedColumn, RawColumn } from "./table_import.js" */
/** @import { Column, Output } from "../types.js" */

const [MIN_ROWS_TO_SPLIT, SECTION] = [200, 10];
const [MIN_COUNTED_ROWS, MAX_NAMES] = [20, 8];
const [FIRST_SERIAL_DAY, LAST_SERIAL_DAY] = [10_000, 60_000]; // 1927 to 2064 in a spreadsheet
const COMPACT_DATE = /^(?:19|20)\d\d(?:0[1-9]|1[0-2])(?:0[1-9]|[12]\d|3[01])(?:(?:[01]\d|2[0-4])(?:[0-5]\d){0,2})?$/;
const DATE_HEADER = /(?:^|[^a-z])(?:date|day|time|dob|fecha)(?![a-z])|datum/i;

/** @param {ParsedColumn[]} parsed */
export function storedNotes(parsed) {
  const columns = parsed.filter(({ column }) => column.kind === "number").map(({ column, values }) => ({ name: column.name, ...valueRange(values) }));
  return checkStored({ columns, texts: parsed.flatMap(({ column }) => [column.name, ...(column.words ?? [])]) }).map(({ text }) => text);
}

/** Report zero-padded codes, such as postcodes, that became numbers. @param {ParsedColumn[]} parsed @param {RawColumn[]} raw */
export function codeNotes(parsed, raw) {
  const numeric = new Set(parsed.filter(({ column }) => column.kind === "number").map(({ column }) => column.name));
  return raw.flatMap(({ name, cells }) => {
    const code = numeric.has(name) && cells.find((cell) => /^0\d{2,}$/.test(cell));
    return code ? [`Codes such as ${code} in column ‘${name}’ are read as numbers.`] : [];
  });
}

/** Return the row that the training guest holds out of a section by default, chosen with SplitMix64. @param {number} section */
function heldOutRow(section) {
  let bits = BigInt.asUintN(64, BigInt(section + 1) * 0x9e3779b97f4a7c15n);
  bits = BigInt.asUintN(64, (bits ^ (bits >> 30n)) * 0xbf58476d1ce4e5b9n);
  bits = BigInt.asUintN(64, (bits ^ (bits >> 27n)) * 0x94d049bb133111ebn);
  return section * SECTION + Number((((bits ^ (bits >> 31n)) >> 32n) * BigInt(SECTION)) >> 32n);
}

/** Report classes that are only trained on, or only held out. @param {Output} output @param {number[]} y */
export function holdoutNotes({ classes, numbers }, y) {
  if (classes === undefined || y.length < MIN_ROWS_TO_SPLIT) return [];
  const heldOut = new Set(Array.from({ length: Math.floor(y.length / SECTION) }, (_, section) => heldOutRow(section)));
  const names = y.map((value) => (numbers ? String(value) : classes[value]));
  const [trainingClasses, heldOutClasses] = [false, true].map((side) => names.filter((_, row) => heldOut.has(row) === side));
  return checkStored({ trainingClasses, heldOutClasses }).map(({ text }) => text);
}

/** Report likely missing-value codes, each with all columns that have it. @param {ParsedColumn[]} parsed */
export function sentinelNotes(parsed) {
  /** @type {Map<string, string[]>} */
  const namesByValue = new Map();
  for (const { column, values } of parsed) {
    for (const text of findSentinels({ column, values }).map((value) => formatValue(value, column.kind))) {
      namesByValue.set(text, [...(namesByValue.get(text) ?? []), `‘${column.name}’`]);
    }
  }
  return [...namesByValue].map(
    ([text, names]) => `${text} in column${names.length > 1 ? "s" : ""} ${names.join(", ")} is read as data, but may mark a missing value. If it does, clear these cells and choose the file again.`,
  );
}

/** Report a feature that is probably useless, or a date that became a number. @param {ParsedColumn} parsed */
export function featureNotes({ column: { name, kind }, values }) {
  const numbers = kind === "number" ? values.filter((value) => !Number.isNaN(value)) : [];
  const { low, high, rows } = valueRange(numbers);
  const areIntegers = rows > 0 && numbers.every(Number.isInteger);
  const notes = [];
  if (areIntegers && rows >= MIN_COUNTED_ROWS && [0, 1].includes(low) && high - low + 1 === rows && new Set(numbers).size === rows) notes.push(`Column ‘${name}’ only counts the rows.`);
  else if (isIdHeader(name) || isPersonalHeader(name)) notes.push(`Column ‘${name}’ looks like an identifier, but is kept as a feature.`);
  else if (areIntegers && /^column \d/.test(name)) notes.push(`‘${name}’ has no name in the file, and may be a row index.`);
  if (low < high && numbers.every((value) => COMPACT_DATE.test(String(value)))) notes.push(`Dates such as ${low} in column ‘${name}’ are read as plain numbers.`);
  if (rows > 0 && DATE_HEADER.test(name) && low >= FIRST_SERIAL_DAY && high <= LAST_SERIAL_DAY) {
    notes.push(`Numbers such as ${Math.round(low)} in column ‘${name}’ may be spreadsheet dates; format them as dates to match the tables of other devices.`);
  }
  return notes;
}

/** Report a target that has one class besides its empty cells. @param {Output} output */
export const singleClassNotes = ({ name, classes }) => (classes?.length === 1 ? [`Every labeled row has ‘${name}’ = ‘${classes[0]}’: if an empty cell means no, fill it in.`] : []);

/** Report how missing values are filled in. @param {ParsedColumn[]} features */
export function imputationNotes(features) {
  const incomplete = features.map(({ column, values }) => ({ ...column, count: values.filter(Number.isNaN).length })).filter(({ count }) => count > 0);
  if (incomplete.length === 0) return [];
  const fills = new Set(incomplete.map(({ kind }) => (kind === "words" ? "treated as no category" : "imputed with the mean over all devices")));
  const counts = incomplete.sort((one, other) => other.count - one.count).map(({ name, count }) => `${count} in ‘${name}’`);
  return [`Missing values are ${[...fills].sort().join(" or ")}: ${counts.slice(0, MAX_NAMES).join(", ")}${counts.length > MAX_NAMES ? ", …" : "."}`];
}

/** Report categories that may be booleans, or that suggest a misread header. @param {Column[]} columns */
export function categoryNotes(columns) {
  const notes = columns
    .filter(({ words = [] }) => /^[tf]$/i.test(words.join()))
    .map(({ name, words }) => `Column ‘${name}’ holds only ‘${words}’, and is read as a category; if it is boolean, write true or false.`);
  const measured = columns.find(({ words, unit }) => words && unit);
  if (measured) notes.push(`The line below the header is read as units, but has ‘${measured.unit}’ in column ‘${measured.name}’, which holds categories; if it is data, move it further down.`);
  const last = columns[columns.length - 1].name;
  if (columns.every(({ name, words }) => words?.includes(name))) notes.push(`The header seems to be repeated among the rows: column ‘${last}’ holds ‘${last}’.`);
  return notes;
}
