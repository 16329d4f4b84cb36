// Tells apart the sources and recordings in one table (specs/datasets.md, DATASET-037).

/** @import { SeriesColumn } from "./series_import.js" */

export const SOURCE_NAME = new RegExp(
  "^(id|name|(entity|sensor|device|unit|engine|machine|station|meter|node|host|subject|user|patient|participant|person|session|recording" +
    "|run|trial|series|symbol|ticker|channel|variable|metric|source|site|store|item|vehicle|trip|file|country|city|firm|company)[ _.-]?(id|no|nr|number|name)?)$",
  "i",
);
export const COUNTER_NAME = /^((time[ _]?)?(cycle|step|frame|sample|tick|elapsed|milli)s?|t)$/i;
const MIN_ROWS = 4;
const SMOOTHER = 5;

/** Return the changes from row to row. @param {Float64Array} values @param {number[]} rows */
const steps = (values, rows) => rows.slice(1).map((row, n) => values[row] - values[rows[n]]);

/** @param {number[]} rows @param {number[]} positions */
const splitAt = (rows, positions) => [0, ...positions].map((start, n) => rows.slice(start, positions[n]));

/** Group rows by key. A missing key repeats the previous one. @param {Float64Array} keys @param {number[]} rows @returns {number[][]} */
function groupRows(keys, rows) {
  const groups = new Map();
  let key = Infinity;
  for (const row of rows) {
    if (!Number.isNaN(keys[row])) key = keys[row];
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(row);
  }
  return [...groups.values()];
}

/** @param {Float64Array} values @param {number[][]} groups */
function meanChange(values, groups) {
  const changes = groups.flatMap((rows) => steps(values, rows));
  return changes.reduce((sum, change) => sum + Math.abs(change || 0), 0) / changes.length;
}

/**
 * Return the columns that identify a row's source, and the rows of each source.
 * @param {SeriesColumn[]} columns without the time and the label
 * @param {SeriesColumn[]} readings
 * @param {number[]} rows
 */
export function splitBySource(columns, readings, rows) {
  const sources = [];
  let groups = [rows];
  for (const column of columns.filter(({ name, kind }) => (kind === "words" || SOURCE_NAME.test(name)) && !COUNTER_NAME.test(name))) {
    const parts = groups.flatMap((group) => groupRows(column.values, group));
    if (parts.length <= groups.length || parts.length > rows.length / MIN_ROWS) continue;
    const changes = groups.flatMap((group) => steps(column.values, group)).filter(Boolean).length;
    const isNamed = SOURCE_NAME.test(column.name) && (!readings.includes(column) || /id$/i.test(column.name) || changes === parts.length - groups.length);
    const isSmoother = (/** @type {SeriesColumn} */ { values }) => meanChange(values, parts) > 0 && meanChange(values, groups) > SMOOTHER * meanChange(values, parts);
    if (isNamed || (MIN_ROWS * changes >= rows.length && readings.some(isSmoother))) {
      sources.push(column.name);
      groups = parts;
    }
  }
  return { sources, groups };
}

/**
 * Split rows where the clock goes back and covers a period again with other readings.
 * @param {Float64Array} times
 * @param {SeriesColumn[]} readings
 * @param {number[]} rows
 * @returns {number[][]}
 */
export function splitAtRestarts(times, readings, rows) {
  const changes = steps(times, rows);
  const backs = changes.flatMap((step, n) => (step < 0 ? [n + 1] : []));
  if (backs.length > changes.filter((step) => step > 0).length) return splitAtRestarts(times, readings, [...rows].reverse()); // newest first
  if (backs.length * MIN_ROWS > rows.length) return [rows]; // shuffled
  const runs = splitAt(rows, backs);
  const restarts = backs.filter((at, n) => {
    const [start, end] = [Math.max(times[runs[n][0]], times[rows[at]]), times[rows[at - 1]]];
    const [before, after] = runs.slice(n, n + 2).map((run) => run.filter((row) => start <= times[row] && times[row] <= end));
    const columns = [times, ...readings.map(({ values }) => values)];
    const differs = before.slice(0, after.length).map((row, index) => columns.some((values) => Math.abs(values[row] - values[after[index]]) > 0));
    return differs.length >= MIN_ROWS && (differs.slice(0, MIN_ROWS).includes(true) || 2 * differs.filter(Boolean).length > differs.length);
  });
  return splitAt(rows, restarts);
}

/** Split rows where a column that otherwise increases returns to its start. @param {Float64Array} counter @param {number[]} rows */
export function splitAtCounter(counter, rows) {
  const backs = steps(counter, rows).flatMap((step, n) => (step > 0 ? [] : [n + 1]));
  return backs.length * MIN_ROWS <= rows.length && backs.every((at) => counter[rows[at]] < counter[rows[1]]) ? splitAt(rows, backs) : [rows];
}
