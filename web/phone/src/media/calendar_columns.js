// Combines columns such as year, month and day into one time (specs/datasets.md, DATASET-039).

import { firstDayOfMonth } from "../data/cell_values.js";
import { SOURCE_NAME } from "./recordings.js";

/** @import { SeriesColumn } from "./series_import.js" */

const NAMES = {
  year: /^(year|yr|yyyy|yy|jahr|année|annee|año|ano|anno|jaar|年)$/i,
  month: /^(month|mon|mo|mm|mnth|monat|mois|mes|mês|mese|maand|月)$/i,
  quarter: /^(quarter|qtr|quartal)$/i,
  day: /^(day|dy|dd|day[ _]?of[ _]?month|tag|jour|día|dia|giorno|dag|日)$/i,
  ordinal: /^(doy|yday|day[ _]?of[ _]?year)$/i,
  hour: /^(hour|hr|hh|stunde|heure|hora|ora|uur)$/i,
  minute: /^(minute|min|mi|mn|mm|minuto)$/i,
  second: /^(second|sec|ss|sekunde)$/i,
  hhmm: /^(time|hhmm)$/i,
};
/** Abbreviations that name a reading if the table also has one of these columns. */
const RIVALS = new Map([["min", /^(max|minute)$/i], ["mn", /^(mx|minute)$/i], ["sec", /^second$/i], ["hr", /^hour$/i]]);
const DATES = ["year month day", "year ordinal", "year day"];
const CLOCKS = [" clock", " hour minute second", " hour minute", " hour", " hhmm", ""];
const COMBINATIONS = [...DATES.flatMap((date) => CLOCKS.map((clock) => date + clock)), "year month", "year quarter", "year", "day hhmm", "ordinal hhmm"];
const LIMITS = Object.entries({ ordinal: 366, hour: 24, minute: 59, second: 60 });
const [MIN_YEAR, MAX_YEAR] = [1500, 2199];
const MAX_UNUSABLE = 0.05;
const MIN_REGULARITY = 0.5;
const MIN_BUSINESS_DAYS = 10;
const SECONDS_PER_DAY = 86_400;

/** Return the fields of a date or time that a column's name may mean. @param {string} name */
const calendarFields = (name) => Object.entries(NAMES).flatMap(([field, pattern]) => (pattern.test(name) ? [field] : []));

/** Check whether a column is named for a field, and holds integers or month names. @param {string} name @param {string[]} cells */
export const mayBeCalendarField = (name, cells) => calendarFields(name).length > 0 && cells.every((cell) => /^\d*$/.test(cell) || firstDayOfMonth(`${cell} 2000`));

/** @param {SeriesColumn[]} columns */
function findFields(columns) {
  /** @type {Record<string, SeriesColumn>} */
  const fields = {};
  for (const column of columns) {
    const { name, kind, values, words = [] } = column;
    const fits = (/** @type {string} */ field) => kind === "number" || (kind === "words" && ["month", "quarter"].includes(field));
    const unused = (kind === "time" ? ["clock"] : calendarFields(name).filter(fits)).find((field) => !(field in fields));
    if (unused === undefined || columns.some((other) => RIVALS.get(name.toLowerCase())?.test(other.name))) continue;
    const numbers = words.map((word) => Number(/^q([1-4])$/i.exec(word)?.[1] ?? firstDayOfMonth(`${word} 2000`)?.split("-")[1]));
    fields[unused] = kind === "words" ? { ...column, values: values.map((code) => numbers[code]) } : column;
  }
  for (const field of ["minute", "second"]) if (fields[field]?.values.some((value) => Math.abs(value % 1) > 0)) delete fields[field];
  return fields;
}

/** Return a row's time in days, since 1970 if it has a year; NaN if it is invalid. @param {Record<string, number>} row */
function toDays(row) {
  if ("hhmm" in row) [row.hour, row.minute] = [Math.floor(row.hhmm / 100), row.hhmm % 100];
  if ("day" in row && !("month" in row)) [row.ordinal, row.day] = [row.day, 1];
  const { year = 1970, quarter = 1, month = 3 * quarter - 2, day = 1, ordinal = 1, hour = 0, clock = hour, minute = 0, second = 0 } = row;
  const date = new Date(Date.UTC(year, month - 1, day));
  const isDate = date.getUTCFullYear() === year && date.getUTCMonth() === month - 1 && date.getUTCDate() === day;
  if (!isDate || year < MIN_YEAR || year > MAX_YEAR || LIMITS.some(([field, limit]) => row[field] < 0 || row[field] > limit)) return NaN;
  return ordinal - 1 + (date.getTime() / 1000 + (clock * 60 + minute) * 60 + second) / SECONDS_PER_DAY;
}

/** Rule out a year that is an attribute, and days without a year that restart each month. @param {string[]} names @param {Float64Array} times */
function isOrderedEnough(names, times) {
  const changes = [1, -1].map((sign) => times.filter((time, row) => sign * (time - times[row - 1]) > 0).length);
  return names.includes("year") ? names.length > 1 || 3 * Math.min(...changes) < Math.max(...changes) : changes.includes(0);
}

/** @typedef {{ names: string[], times: Float64Array, unusable: number }} Combination */

/** Yield the combinations that tell the rows apart, most precise first. @param {Record<string, SeriesColumn>} fields @param {SeriesColumn[]} sources */
function* usableCombinations(fields, sources) {
  for (const combination of COMBINATIONS) {
    const names = combination.split(" ");
    if (!names.every((name) => name in fields) || ("month" in fields && combination.startsWith("year day"))) continue;
    const times = fields[names[0]].values.map((_, row) => toDays(Object.fromEntries(names.map((name) => [name, fields[name].values[row]]))));
    const unusable = times.filter((day, row) => Number.isNaN(day) || (day === times[row - 1] && sources.every(({ values }) => values[row] === values[row - 1]))).length;
    if (unusable <= MAX_UNUSABLE * times.length && isOrderedEnough(names, times)) yield { names, times, unusable };
  }
}

/** @param {Float64Array} values */
const sortDistinct = (values) => Float64Array.from(new Set(values.filter(Number.isFinite))).sort();

/** Return the fraction of the steps between distinct times that have the most common length. @param {Float64Array} times */
function regularity(times) {
  const [distinct, counts] = [sortDistinct(times), new Map()];
  for (let n = 1; n < distinct.length; n++) {
    const step = Math.round((distinct[n] - distinct[n - 1]) * SECONDS_PER_DAY);
    counts.set(step, (counts.get(step) ?? 0) + 1);
  }
  return [...counts.values()].reduce((most, count) => Math.max(most, count / (distinct.length - 1)), 0);
}

/** Check whether the further fields only disturb regular times, like a minimum named `min`. @param {Combination} coarse @param {Combination} fine */
function omitsOnlyReadings(coarse, fine) {
  const before = regularity(fine.times);
  const isMoreRegular = regularity(coarse.times) > Math.max(before, MIN_REGULARITY);
  return coarse.names.every((name) => fine.names.includes(name)) && isMoreRegular && (coarse.unusable <= fine.unusable || before < MIN_REGULARITY);
}

/** Check whether times skip the same one or two days of every week. @param {Float64Array} times */
function hasBusinessDays(times) {
  const days = sortDistinct(times.map(Math.floor));
  return days.length >= MIN_BUSINESS_DAYS && [5, 6].includes(new Set(days.map((day) => (day - days[0]) % 7)).size);
}

/**
 * Return the positions that follow a night, weekend or holiday, as opposed to an outage.
 * @param {number[]} times sorted, in days
 * @param {number} tolerance how much longer than is usual after its weekday a break may be, apart from whole days
 */
export function findReopenings(times, tolerance) {
  /** @type {{ n: number, night: number }[][]} */
  const weekdays = [];
  for (let n = 1; n < times.length; n++) {
    const lastDay = Math.floor(times[n - 1]);
    const days = Math.floor(times[n]) - lastDay;
    if (days > 0 && days < 7) (weekdays[(lastDay - Math.floor(times[0])) % 7] ??= []).push({ n, night: times[n] - times[n - 1] - days });
  }
  return weekdays.flatMap((nights) => {
    const usual = Float64Array.from(nights, ({ night }) => night).sort()[(nights.length - 1) >> 1];
    return nights.filter(({ night }) => night <= usual + tolerance).map(({ n }) => n);
  });
}

/**
 * Return a column of the combined times, or null if no combination tells the rows apart.
 * @param {SeriesColumn[]} columns
 * @param {string} time the time column, if there is one; it can only be extended
 * @returns {SeriesColumn | null}
 */
export function combineCalendar(columns, time) {
  const fields = findFields(columns);
  const sources = columns.filter(({ name }) => SOURCE_NAME.test(name));
  if (time !== "" && !Object.values(fields).some(({ name }) => name === time)) return null;
  let best = null;
  for (const next of usableCombinations(fields, sources)) {
    if (best === null || omitsOnlyReadings(next, best)) best = next;
    if (!["hour", "minute", "second"].includes(best.names[best.names.length - 1])) break;
  }
  if (best === null) return null;
  const used = best.names.map((name) => fields[name].name);
  if (time !== "" && !(used.length > 1 && used.includes(time))) return null;
  return { name: `${used.join(", ")} (as a date)`, kind: "date", values: best.times, hasBusinessDays: hasBusinessDays(best.times) };
}
