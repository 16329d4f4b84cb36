// Reads a time series from a CSV file, or accepts the files that `roost data import` wrote.

import { firstDayOfMonth } from "../data/cell_values.js";
import { InvalidTableError } from "../data/import_errors.js";
import { openTable, parseColumns } from "../data/table_import.js";
import { combineCalendar, mayBeCalendarField } from "./calendar_columns.js";
import { changesWithMostRows, holdsNumericTimes } from "./numeric_times.js";
import { resolveClockChanges } from "./series_times.js";

/** @import { Answers } from "../data/import_errors.js" */
/** @import { RawColumn, Table } from "../data/table_import.js" */
/** @import { NamedBytes } from "../types.js" */

/** @typedef {{ name: string, kind: string, unit?: string, words?: string[], hasBusinessDays?: boolean, values: Float64Array }} SeriesColumn NaN is a missing value */
/**
 * `time` and `label` name a column each, or are empty.
 * @typedef {{ file: string, columns: SeriesColumn[], time: string, label: string }} Series
 * @typedef {{ files: NamedBytes[], kind: string, samples: number }} Prepared
 */

export const PREPARED_FILES = ["x.npy", "y.npy", "dataset.json"];
const TIME_NAME = /^(unix|epoch)?[ _]?(time|time[ _]?stamp|date|date[ _]?time|ts|epoch|seconds)([ _]?[([]?(s|ms|us|ns|sec|utc)[)\]]?)?$/i;

/** A column named t may be a temperature, so it must also increase. @param {SeriesColumn} column */
const hasTimeName = ({ name, values }) => TIME_NAME.test(name) || (/^t$/i.test(name) && values.every((value, n) => n === 0 || value > values[n - 1]));

/** Check whether a column has the name of a time, or a cell like a date or a time. @param {RawColumn} column */
export const mayHoldTimes = ({ name, cells }) => TIME_NAME.test(name) || /^t$/i.test(name) || mayBeCalendarField(name, cells) || cells.some((cell) => /\d:\d\d|\d[-/.]\w+[-/.]\d/.test(cell) || firstDayOfMonth(cell)) || holdsNumericTimes(name, cells);

/** Return the time column's name, or "". Like `roost data import`, prefer dates, then times of day. @param {SeriesColumn[]} columns @param {(column: SeriesColumn) => string[]} cellsOf */
function findTimeColumn(columns, cellsOf) {
  const ofKind = (/** @type {string} */ wanted) => columns.filter(({ kind }) => kind === wanted);
  const months = ofKind("date").filter((column) => cellsOf(column).every(firstDayOfMonth));
  return [
    ...ofKind("date").filter((column) => !months.includes(column)),
    ...ofKind("time"),
    ...ofKind("number").filter(hasTimeName),
    ...months.filter((column) => changesWithMostRows(cellsOf(column))),
    ...ofKind("number").filter((column) => holdsNumericTimes(column.name, cellsOf(column))),
  ][0]?.name ?? "";
}

/**
 * Parse a table. Throw AmbiguousTableError if the user must answer a question first.
 * @param {NamedBytes} file
 * @param {Answers} answers
 * @returns {Series}
 */
export function readSeries({ name, bytes }, answers) {
  const series = parseSeries(name, openTable(bytes, answers), answers);
  if (!series.columns.some(({ kind }) => kind === "number")) throw new InvalidTableError(`${name} has no column of numbers`);
  return series;
}

/** Convert a table's cells to values, and find its time column. @param {string} file @param {Table} table @param {Answers} answers @returns {Series} */
export function parseSeries(file, table, answers) {
  const cellsOf = (/** @type {{ name: string }} */ { name }) => table.columns.find((raw) => raw.name === name)?.cells ?? [];
  const parsed = parseColumns(table, answers).map(({ column, values }) => {
    // As a label, a yes/no column needs its own spelling of the two values.
    const cells = cellsOf(column);
    const spelling = column.kind === "yes/no" && { words: [0, 1].map((value) => cells[values.indexOf(value)] ?? "") };
    return { ...column, ...spelling, values: Float64Array.from(values) };
  });
  const columns = parsed.map((column) => (column.kind === "date" ? { ...column, values: resolveClockChanges(column, cellsOf(column), parsed) } : column));
  const time = findTimeColumn(columns, (column) => cellsOf(column).filter(Boolean));
  const calendar = combineCalendar(columns, time);
  if (calendar === null) return { file, columns, time, label: "" };
  // A numeric time column does not become a reading by being extended.
  const others = columns.map((column) => (column.name === time && column.kind === "number" ? { ...column, kind: "time field" } : column));
  return { file, columns: [...others, { ...calendar, values: resolveClockChanges(calendar, [], [calendar]) }], time: calendar.name, label: "" };
}

/**
 * Check that the files are a complete data folder. The guest validates the arrays, and compares them with the model.
 * @param {NamedBytes[]} files
 * @returns {Prepared}
 */
export function readPrepared(files) {
  const find = (/** @type {string} */ name) => {
    const file = files.find((candidate) => candidate.name === name);
    if (file === undefined) throw new InvalidTableError(`${name} is missing; choose all files that “roost data import” wrote together`);
    return file.bytes;
  };
  const header = new TextDecoder("latin1").decode(find("x.npy").subarray(1, 256));
  const samples = /^NUMPY.*'shape': \((\d+)/s.exec(header)?.[1];
  if (samples === undefined) throw new InvalidTableError("x.npy is not a NumPy array");
  const text = new TextDecoder().decode(find("dataset.json"));
  let description;
  try {
    description = JSON.parse(text);
  } catch {
    throw new InvalidTableError("dataset.json is damaged; run “roost data import” again");
  }
  if (description?.v !== 1) throw new InvalidTableError("dataset.json has an unknown version; upgrade the Roost that you are connected to");
  if (description.classes?.length || description.targets?.length) find("y.npy");
  return { files, kind: String(description.kind).split(":")[0], samples: Number(samples) };
}
