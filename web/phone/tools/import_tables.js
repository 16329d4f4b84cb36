// Imports the tables and predicts the rows on standard input as the page would, for tests/tables/test_phone_parity.py.
import { readFileSync } from "node:fs";

import { AmbiguousTableError, InvalidTableError } from "../src/data/import_errors.js";
import { predict, readModel } from "../src/data/inference.js";
import { checkTable } from "../src/data/schema_check.js";
import { openTable, samplesOf } from "../src/data/table_import.js";

/** @param {string} text bytes as Latin-1 */
const toBytes = (text) => Uint8Array.from(text, (byte) => byte.charCodeAt(0));

/** @param {{ text: string, label: string, model?: string, row?: string[], isModelLate?: boolean }} request `isModelLate` means that the model arrives after the import */
function run({ text, label, model = "", row, isModelLate }) {
  const { schema = null, layers = [] } = readModel(toBytes(model)) ?? {};
  if (row && schema) return predict({ schema, layers }, row, ".")[0];
  try {
    const { samples, notes } = samplesOf(openTable(toBytes(text)), label, {}, isModelLate ? null : schema);
    return { ...samples, x: [...samples.x], notes, warnings: checkTable(samples, schema) };
  } catch (error) {
    if (error instanceof AmbiguousTableError) return { asks: error.message };
    if (error instanceof InvalidTableError) return { refused: error.message };
    throw error;
  }
}

console.log(JSON.stringify(JSON.parse(readFileSync(0, "utf8")).map(run)));
