// Pure functions that format statistics and lay out histograms. They use neither the clock nor the DOM.

import { pluralize } from "../format.js";

/** @import { Bin, Cohort } from "../types.js" */

const DAY_MS = 86_400_000, HOUR_MS = 3_600_000, MAX_DAYS = 700_000;
/** @type {Record<string, string>} */
const SPREAD_UNITS = { date: " days", time: " h" };

/** Split a comma-separated list of column names. @param {string} text */
export const splitColumns = (text) => text.split(",").map((name) => name.trim()).filter(Boolean);

/** @param {Pick<Cohort, "people" | "rows" | "devices">} cohort */
export const cohortText = ({ people, rows, devices }) =>
  `${people.toLocaleString("en")} ${people === 1 ? "person" : "people"} in ${pluralize(rows, "row")} on ${pluralize(devices.length, "device")}`;

/**
 * Format a column's value. Dates are days since 1970 and times are hours; a date shows its time of day only if it has one.
 * @param {number | null | undefined} value @param {string} [kind] @param {number} [digits] significant digits; the integer part is never rounded
 */
export function formatValue(value, kind = "number", digits = 5) {
  if (typeof value !== "number") return "–";
  if (kind === "date" && Math.abs(value) < MAX_DAYS) return new Date(Math.round(value * DAY_MS)).toISOString().slice(0, Number.isInteger(value) ? 10 : 16).replace("T", " ");
  if (kind === "time" && value >= 0 && value < 24) return new Date(Math.round(value * HOUR_MS)).toISOString().slice(11, 16);
  return value.toLocaleString("en", Math.abs(value) >= 10 ** digits ? { maximumFractionDigits: 0 } : { maximumSignificantDigits: digits });
}

/** Format a mean or quantile. Dates that spread over weeks omit the time of day. @param {number | null | undefined} value @param {{ kind: string, std: number | null }} column */
export const formatLocation = (value, { kind, std }) => formatValue(typeof value === "number" && kind === "date" && (std ?? 0) >= 7 ? Math.round(value) : value, kind);

/** Format a distance between a column's values, such as a standard deviation. @param {number | null | undefined} value @param {string} kind */
export const formatSpread = (value, kind) => `${formatValue(value, "number", 3)}${typeof value === "number" ? SPREAD_UNITS[kind] ?? "" : ""}`;

/** @param {{ count: number | null, percent: number | null }} cell */
export function countText({ count, percent }) {
  if (count === null) return "withheld (*)";
  return `${count.toLocaleString("en")}${percent === null ? "" : ` (${percent.toFixed(1)}%)`}`;
}

/** @param {Pick<Bin, "low" | "high">} bin @param {string} kind */
export function binLabel({ low, high }, kind) {
  const [from, to] = [low, high].map((edge) => formatValue(edge, kind, 12));
  if (low === null) return high === null ? "all values" : `below ${to}`;
  return high === null ? `at ${from} or above` : `${from} to ${to}`;
}

/**
 * Lay out bins in a box of 100 by 100. A bar's area is proportional to its count. A merged bin has no known shape, so it spans the box.
 * Bins with an open end have no width, and are returned separately.
 * @param {Bin[]} bins in ascending order
 */
export function layOutBins(bins) {
  const open = bins.filter(({ low, high }) => low === null || high === null);
  const closed = bins.flatMap((bin) => (bin.low === null || bin.high === null ? [] : [{ bin, low: bin.low, high: bin.high, density: (bin.count ?? 0) / (bin.high - bin.low) }]));
  const filled = closed.slice(closed.findIndex(({ density }) => density > 0), closed.findLastIndex(({ density }) => density > 0) + 1);
  if (filled.length === 0) return { bars: [], edges: [], open };
  const [first, last] = [filled[0].low, filled[filled.length - 1].high];
  const peak = Math.max(...filled.map(({ density }) => density));
  const bars = filled.map(({ bin, low, high, density }) => ({ bin, x: (100 * (low - first)) / (last - first), width: (100 * (high - low)) / (last - first), height: bin.merged && density > 0 ? 100 : (100 * density) / peak }));
  return { bars, edges: [first, (first + last) / 2, last], open };
}
