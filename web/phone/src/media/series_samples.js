// Cuts a time series into a model's windows (specs/datasets.md, DATASET-030 to DATASET-033).

import { checkStored, valueRange } from "../data/stored_checks.js";
import { findReopenings } from "./calendar_columns.js";
import { SampleFile, makeFolder, maxSamples, selectLabeled, thinningFindings } from "./data_folder.js";
import { UnsuitableDataError, sizeOf, squeeze } from "./model_input.js";
import { selectColumns } from "./series_columns.js";
import { splitWindows } from "./series_holdout.js";
import { sortRows } from "./series_times.js";

/** @import { Folder, PreparedSize } from "./data_folder.js" */
/** @import { ModelInput } from "./model_input.js" */
/** @import { Series, SeriesColumn } from "./series_import.js" */

const MAX_STEP_FACTOR = 1.5;
const STEP_TOLERANCE = 1e-4; // dates are fractional days, which are not exact
const PREVIEW_SIZE = 6; // rows and columns

/** @typedef {{ rows: number, columns: number, hasColumnsFirst: boolean }} WindowLayout */

/**
 * Return how a shape holds rows of that many columns, or null if it cannot.
 * @param {number[]} shape
 * @param {number} columns
 * @param {boolean} preferColumnsFirst decides if both axes match
 * @returns {WindowLayout | null}
 */
export function windowLayout(shape, columns, preferColumnsFirst = false) {
  const axes = squeeze(shape);
  const rows = sizeOf(shape) / columns;
  if (!Number.isInteger(rows) || axes.length > 2 || (axes.length === 2 && !axes.includes(columns))) return null;
  return { rows, columns, hasColumnsFirst: axes.length === 2 && axes[0] === columns && (axes[1] !== columns || preferColumnsFirst) };
}

/** Return a value's index in a window. @param {WindowLayout} layout @param {number} row @param {number} column */
export const windowIndex = ({ rows, columns, hasColumnsFirst }, row, column) => (hasColumnsFirst ? column * rows + row : row * columns + column);

/** Scale a reading with the model's numbers for its column. @param {ModelInput} model @param {number} column @param {number} value */
export const standardize = ({ mean, scale }, column, value) => (value - (mean?.[column] ?? 0)) / (scale?.[column] ?? 1);

/**
 * Return the positions in `order` at which a window can start.
 * @param {{ times: Float64Array, recordings: number[][], hasBusinessDays: boolean }} rows
 * @param {SeriesColumn[]} columns
 * @param {number} span the number of rows in a window and its forecast
 */
export function windowStarts({ times, recordings, hasBusinessDays }, columns, span) {
  let end = 0;
  return recordings.flatMap((order) => {
    end += order.length;
    return startsInRecording(times, order, columns, span, hasBusinessDays).map((start) => start + end - order.length);
  });
}

/** @param {Float64Array} times @param {number[]} order @param {SeriesColumn[]} columns @param {number} span @param {boolean} hasBusinessDays */
function startsInRecording(times, order, columns, span, hasBusinessDays) {
  const steps = order.map((row, n) => (n === 0 ? NaN : times[row] - times[order[n - 1]]));
  const positive = Float64Array.from(steps.filter((step) => step > 0)).sort();
  const usual = (positive[(positive.length - 1) >> 1] + positive[positive.length >> 1]) / 2;
  const maxStep = MAX_STEP_FACTOR * usual * (1 + STEP_TOLERANCE);
  const reopenings = new Set(hasBusinessDays ? findReopenings(order.map((row) => times[row]), maxStep - usual) : []);
  const starts = [];
  let run = 0;
  for (const [n, row] of order.entries()) {
    if (steps[n] > maxStep && !reopenings.has(n)) run = 0;
    const isRepeated = span > 1 && (steps[n] === 0 || steps[n + 1] === 0);
    run = isRepeated || columns.some(({ values }) => Number.isNaN(values[row])) ? 0 : run + 1;
    if (run >= span) starts.push(n + 1 - span);
  }
  return starts;
}

/** Keep every nth window of each run of consecutive ones (DATASET-029). @param {number[]} starts */
function applyStride(starts, stride = 1) {
  let first = 0;
  return starts.filter((start, n) => {
    if (start !== starts[n - 1] + 1) first = start;
    return (start - first) % stride === 0;
  });
}

/** Return the most frequent label; of several, the one that occurs last. @param {SeriesColumn} column @param {number[]} rows */
function windowLabel({ values, words }, rows) {
  const counts = new Map();
  let best = NaN;
  for (const row of rows) {
    counts.set(values[row], (counts.get(values[row]) ?? 0) + 1);
    if (counts.get(values[row]) >= (counts.get(best) ?? 0)) best = values[row];
  }
  return Number.isNaN(best) ? "" : (words?.[best] ?? String(best));
}

/** Choose the columns and windows that a model takes. @param {ModelInput} model @param {Series} series */
function planWindows(model, series) {
  if ((model.kind ?? "series") !== "series") throw new UnsuitableDataError("this phone offers a time series, but the model does not take one");
  const sorted = sortRows(series, model);
  const columns = selectColumns(model, series).filter(({ name }) => model.columns !== null || !sorted.sources.includes(name));
  const names = columns.map(({ name }) => name);
  const isForecast = model.classCount === 0 && !model.isAutoencoder;
  const targets = isForecast ? (model.targets ?? names).map((name) => names.indexOf(name)) : [];
  const window = windowLayout(model.shape, columns.length);
  const forecast = isForecast ? windowLayout(model.outputShape, targets.length, window?.hasColumnsFirst) : null;
  if (window === null || (isForecast && (forecast === null || targets.includes(-1)))) {
    throw new UnsuitableDataError("the columns of this phone's series do not fit the model's shape; convert the model with --columns");
  }
  const labels = model.classCount === 0 ? null : series.columns.find(({ name }) => name === series.label);
  if (labels === undefined) throw new UnsuitableDataError("the model is a classifier, but this phone's series has no label column");

  const span = window.rows + (forecast?.rows ?? 0);
  const starts = windowStarts(sorted, columns, span);
  const { training, heldOut } = splitWindows(starts, span, sorted.order.map((row) => labels?.values[row] ?? NaN));
  const all = [training, heldOut].flatMap((side) => applyStride(side, model.stride));
  if (training.length === 0) throw new UnsuitableDataError(`this phone's series needs two windows of ${span} consecutive rows, without gaps, repeated times or missing values`);
  const sampleBytes = span * columns.length * Float32Array.BYTES_PER_ELEMENT;
  return { sorted, columns, targets, window, forecast, labels, heldOut, all, sampleBytes };
}

/** Measure a series' windows without preparing them. @param {ModelInput} model @param {Series} series @returns {PreparedSize} */
export function measureSeries(model, series) {
  const { all, sampleBytes } = planWindows(model, series);
  return { count: all.length, sampleBytes, noun: "windows of a series" };
}

/**
 * Prepare a series for a classifier, an autoencoder or a forecaster.
 * @param {ModelInput} model
 * @param {Series} series
 * @returns {Folder}
 */
export function seriesFolder(model, series) {
  const { sorted, columns, targets, window, forecast, labels, heldOut, all, sampleBytes } = planWindows(model, series);
  const stride = Math.ceil(all.length / maxSamples(sampleBytes));
  const rowsAt = (/** @type {number} */ start, /** @type {number} */ count) => sorted.order.slice(start, start + count);
  const candidates = all.filter((_, n) => n % stride === 0).map((start) => ({ start, label: labels === null ? "" : windowLabel(labels, rowsAt(start, window.rows)) }));
  const { items, y } = labels === null ? { items: candidates, y: null } : selectLabeled(model, candidates, "windows");

  /** @param {number[]} shape @param {WindowLayout} layout @param {number} offset @param {number[]} indexes of the columns */
  const cut = (shape, layout, offset, indexes) => {
    const [file, values] = [new SampleFile(shape), new Float32Array(sizeOf(shape))];
    for (const { start } of items) {
      rowsAt(start + offset, layout.rows).forEach((source, row) =>
        indexes.forEach((column, at) => (values[windowIndex(layout, row, at)] = standardize(model, column, columns[column].values[source]))),
      );
      file.add(values);
    }
    return file;
  };
  const { classes, mean, scale, dataKind = "series" } = model;
  const held = new Set(heldOut);
  const [trainingClasses, heldOutClasses] = [false, true].map((side) => items.filter(({ start }) => held.has(start) === side).map(({ label }) => label));
  const description = { kind: dataKind, classes, columns: columns.map(({ name }) => name), targets: model.targets, mean, scale, held_out: heldOutClasses.length };
  const ranges = columns.map(({ name, values }, at) => ({ name, ...valueRange(values.map((value) => standardize(model, at, value))) }));
  const stored = { columns: ranges, isScaled: Boolean(mean), trainingClasses, heldOutClasses };
  const folder = makeFolder(cut(model.shape, window, 0, [...columns.keys()]), forecast === null ? y : cut(model.outputShape, forecast, window.rows, targets), description, stored);
  return { ...folder, findings: [...recordingFindings(sorted), ...folder.findings, ...thinningFindings(stride)] };
}

/** @param {{ recordings: number[][], sources: string[] }} rows */
function recordingFindings({ recordings, sources }) {
  const cause = sources.length > 0 ? `see ‘${sources.join("’, ‘")}’` : "its time restarts";
  const text = `The file has ${recordings.length} recordings (${cause}), and no window spans two. Different quantities need a column each.`;
  return recordings.length > 1 ? [{ code: "recordings", text }] : [];
}

/** Return a series' first rows, and the findings that need no model. @param {Series} series */
export function reviewSeries(series) {
  const sorted = sortRows(series, { columns: null });
  const columns = selectColumns({ columns: null, units: null }, series);
  const first = columns.slice(0, PREVIEW_SIZE).map(({ name, values }) => `${name}: ${sorted.order.slice(0, PREVIEW_SIZE).map((row) => values[row]).join(", ")}`);
  const findings = checkStored({ columns: columns.map(({ name, values }) => ({ name, ...valueRange(values) })) });
  return { preview: `First values of ${first.join("; ")}`, findings: [...recordingFindings(sorted), ...findings] };
}
