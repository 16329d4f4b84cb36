// Notes on the stored columns of a table.

import { checkStored, valueRange } from "./stored_checks.js";

/** @import { ParsedColumn, RawColumn } from "./table_import.js" */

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
