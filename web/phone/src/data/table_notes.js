// Notes on the stored columns of a table.

import { checkStored, valueRange } from "./stored_checks.js";

/** @import { ParsedColumn, RawColumn } from "./table_import.js" */
/** @import { Output } from "../types.js" */

const [MIN_ROWS_TO_SPLIT, SECTION] = [200, 10];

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
