// Orders the rows of a time series (specs/datasets.md, DATASET-032 and DATASET-034).

import { parseCompactDates } from "./numeric_times.js";
import { COUNTER_NAME, splitAtCounter, splitAtRestarts, splitBySource } from "./recordings.js";
import { matchColumns } from "./series_columns.js";

/** @import { ModelInput } from "./model_input.js" */
/** @import { Series, SeriesColumn } from "./series_import.js" */

const HOURS_PER_DAY = 24;
const SECONDS_PER_DAY = 86_400;
const [MIN_CLOCK_CHANGE_S, MAX_CLOCK_CHANGE_S] = [1200, 3600]; // an hour less the usual step
const MIN_DAYS_BETWEEN_CHANGES = 300;
const UTC_OFFSET = /:\d\d[^+-]*([+-])(\d\d):?(\d\d)$/;

/** Return the UTC offset at the end of a timestamp, in days; 0 if it has none. @param {string} cell */
function offsetDays(cell) {
  const [, sign, hours = 0, minutes = 0] = UTC_OFFSET.exec(cell) ?? [];
  return ((sign === "-" ? -1 : 1) * (Number(hours) + Number(minutes) / 60)) / HOURS_PER_DAY;
}

/** Round to 10 µs, so that one instant has one value whatever its offset. @param {number} days */
const toSeconds = (days) => Math.round(days * SECONDS_PER_DAY * 1e5) / 1e5;

/**
 * Return a date column's values in UTC if its cells have offsets. Otherwise return its local times, with NaN for those
 * that a clock change repeats, since sorting would interleave their rows.
 * @param {SeriesColumn} column
 * @param {string[]} cells the column's text
 * @param {SeriesColumn[]} columns all columns, one of which may hold the time of day
 */
export function resolveClockChanges({ name, values }, cells, columns) {
  const offsets = cells.map(offsetDays);
  if (offsets.some(Boolean)) return values.map((day, row) => toSeconds(day - offsets[row]) / SECONDS_PER_DAY);
  const seconds = rowTimes({ columns, time: name }).map(toSeconds);
  const periods = repeatedPeriods(seconds.filter((time) => !Number.isNaN(time)));
  return values.map((day, row) => (periods.some(([start, end]) => start <= seconds[row] && seconds[row] <= end) ? NaN : day));
}

/** Return the start and end of each repeated period; none if the rows are unsorted for another reason. @param {Float64Array} seconds */
function repeatedPeriods(seconds) {
  const [first, last] = [seconds[0], seconds[seconds.length - 1]];
  const periods = [];
  for (let row = 1; row < seconds.length; row++) {
    const [before, after] = [seconds[row - 1], seconds[row]];
    if (after >= before) continue;
    if (before - after < MIN_CLOCK_CHANGE_S || before - after > MAX_CLOCK_CHANGE_S || after <= first || before >= last) return [];
    periods.push([after, before]);
  }
  return periods.length > 1 + (last - first) / (MIN_DAYS_BETWEEN_CHANGES * SECONDS_PER_DAY) ? [] : periods;
}

/** Return each row's time. A date and a time of day in separate columns are combined. @param {Pick<Series, "columns" | "time">} series */
function rowTimes({ columns, time }) {
  const [date, clock] = ["date", "time"].map((wanted) => columns.find(({ kind }) => kind === wanted));
  if (date && clock && [date.name, clock.name].includes(time)) {
    return date.values.some((day) => day % 1 > 0) ? date.values : date.values.map((day, row) => day + clock.values[row] / HOURS_PER_DAY);
  }
  const column = columns.find(({ name }) => name === time);
  if (column === undefined) return columns[0].values.map((_, row) => row);
  if (column.kind === "number") return parseCompactDates(column.values) ?? column.values;
  return column.kind === "time" ? countPastMidnight(column.values) : column.values;
}

/** Add a day to times of day whenever they go back by more than half a day. @param {Float64Array} hours */
function countPastMidnight(hours) {
  let [offset, previous] = [0, NaN];
  return hours.map((value) => {
    if (previous - value > HOURS_PER_DAY / 2 && previous <= HOURS_PER_DAY) offset += HOURS_PER_DAY;
    if (!Number.isNaN(value)) previous = value;
    return value + offset;
  });
}

/**
 * Return the row numbers in order of recording and time, those of each recording, the times, and the columns that
 * identify sources. Rows without a time are dropped.
 * @param {Series} series
 * @param {Pick<ModelInput, "columns">} model its columns are readings, even if one has a name such as "seconds"
 */
export function sortRows(series, model) {
  const isReading = model.columns?.some((name) => matchColumns(series.columns, name)[0]?.name === series.time);
  const time = isReading ? "" : series.time;
  const times = rowTimes({ ...series, time });
  const others = series.columns.filter(({ name }) => name !== time && name !== series.label);
  const readings = model.columns?.flatMap((name) => matchColumns(series.columns, name)) ?? others.filter(({ kind }) => kind === "number");
  const { sources, groups } = splitBySource(others, readings, [...times.keys()].filter((row) => !Number.isNaN(times[row])));
  const counter = others.find(({ name, kind }) => time === "" && kind === "number" && COUNTER_NAME.test(name));
  const recordings = groups.flatMap((rows) => (counter ? splitAtCounter(counter.values, rows) : splitAtRestarts(times, readings, rows)));
  for (const rows of recordings) {
    if (time === "") rows.forEach((row, n) => (times[row] = n));
    rows.sort((one, other) => times[one] - times[other]);
  }
  const hasBusinessDays = series.columns.some((column) => column.name === time && column.hasBusinessDays);
  return { times, order: recordings.flat(), recordings, sources, hasBusinessDays };
}
