// Parses cells in formats that `roost data import` also supports: numbers, dates, times and booleans.

const F32_MAX = 3.4028234663852886e38;
const MISSING = new Set(
  (
    "|?|-|--|.|na|n/a|#n/a|#na|nan|-nan|null|none|nil|missing|" +
    "inf|-inf|+inf|infinity|-infinity|#nv|#n/d|k.a.|k. a.|n.a.|n. a.|n.v.|n.d.|n/d"
  ).split("|"),
);
const SPACES = "'\u2019\u00a0\u202f\u2009 ";
const SIGN = "[-+\u2212]";
const GROUPS = `\\d{1,3}(?:[${SPACES}]\\d{3})+`;
const EXPONENT = "(?:[eE][+-]?\\d+)?";
const IP_ADDRESS = "[12]?\\d{1,2}(?:\\.[12]\\d\\d){3}"; // an IPv4 address
/** @typedef {"." | ","} DecimalSeparator a decimal separator */
/** @type {Record<DecimalSeparator, RegExp>} */
const NUMBER_FORMATS = {
  ".": new RegExp(`^${SIGN}?(?:\\d+|[1-9]\\d{0,2}(?:,\\d{3})+|${GROUPS})?(?:\\.\\d*)?${EXPONENT}$`),
  ",": new RegExp(
    `^(?!${IP_ADDRESS}$)${SIGN}?(?:\\d+|[1-9]\\d{0,2}(?:\\.\\d{3})+|${GROUPS})?(?:,\\d*)?${EXPONENT}$`,
  ),
};
const GROUP_SEPARATORS = { ".": new RegExp(`[,${SPACES}]`, "g"), ",": new RegExp(`[.${SPACES}]`, "g") };

const LONGEST = Math.max(...[...MISSING].map((word) => word.length));
/** Fast path for the most common number format. */
const PLAIN = /^-?\d+(?:\.\d+)?$/;

/** Spreadsheet error values in any language: #VALUE!, #WERT!, #NAME?. */
const SPREADSHEET_ERROR = /^#[^#\s]{1,12}[!?]$/;

/** @param {string} cell */
export const isMissing = (cell) =>
  !(cell >= "0" && cell < ":") && (cell.length <= LONGEST ? MISSING.has(cell.toLowerCase()) || SPREADSHEET_ERROR.test(cell) : SPREADSHEET_ERROR.test(cell));

/**
 * Parse a cell as a number, or return null.
 * @param {string} cell
 * @param {DecimalSeparator} decimal
 */
export function parseNumber(cell, decimal) {
  const isPlain = decimal === "." && PLAIN.test(cell);
  if (!isPlain && (!/\d/.test(cell) || !NUMBER_FORMATS[decimal].test(cell))) return null;
  const value = Number(isPlain ? cell : cell.replace(GROUP_SEPARATORS[decimal], "").replace(",", ".").replace("\u2212", "-"));
  return Math.abs(value) <= F32_MAX ? value : null;
}

/** Check whether a cell is a number with either decimal separator. @param {string} cell */
export const isNumber = (cell) => parseNumber(cell, ".") !== null || parseNumber(cell, ",") !== null;

/**
 * Return the decimal separators that a number could be using: both for 1,234, none for 1234.
 * @param {string} cell
 * @returns {DecimalSeparator[]}
 */
export function possibleSeparators(cell) {
  if (!/[.,]/.test(cell)) return [];
  return /** @type {const} */ ([".", ","]).filter((sign) => parseNumber(cell, sign) !== null);
}

const BOOLEAN_PAIRS = ["true false", "yes no", "ja nein", "oui non", "si no", "sí no", "wahr falsch", "vrai faux", "t f", "y n"];
const YES = new Set(BOOLEAN_PAIRS.map((pair) => pair.split(" ")[0]).concat("1"));
const BOOLEANS = new Set([...BOOLEAN_PAIRS.flatMap((pair) => pair.split(" ")), "0", "1"]);

/** Check whether a column's values belong to one boolean pair, such as yes and no, or mix pairs with a full word. @param {string[]} words */
export const isBoolean = (words) =>
  !["t", "f"].some((letter) => words.every((word) => word.toLowerCase() === letter)) && // more often a category
  words.every((word) => BOOLEANS.has(word.toLowerCase())) &&
  (words.some((word) => word.length > 1) || BOOLEAN_PAIRS.some((pair) => words.every((word) => pair.split(" ").includes(word.toLowerCase()))));

/** @param {string} cell */
export const parseBoolean = (cell) => Number(YES.has(cell.toLowerCase()));

/** @typedef {"day" | "month"} DateOrder the field that comes first in 03/04/2026 */
const CLOCK = "(\\d{1,3}):(\\d{2})(?::(\\d{2}(?:[.,]\\d+)?))?(?:\\s*([ap])\\.?m\\.?)?";
const REST = `(?:[T ]\\s*${CLOCK}\\s*(?:Z|[+-]\\d{2}:?\\d{2})?)?$`;
const YEAR_FIRST = new RegExp(`^(\\d{4})[-/.](\\d{1,2})[-/.](\\d{1,2})${REST}`, "i");
const YEAR_LAST = new RegExp(`^(\\d{1,2})([-/.])(\\d{1,2})\\2(\\d{4})${REST}`, "i");
const TIME = new RegExp(`^${CLOCK}$`, "i");
const DAY_MS = 86_400_000;
const MONTH_NAMES = "january february march april may june july august september october november december".split(" ");
const MONTH_FIRST = /^(\d\d(?=\/)|[a-z]{3,9})\.?,?[-/ ]((?:1[7-9]|20)\d\d)$/i;
const MONTH_LAST = /^((?:1[7-9]|20)\d\d)[-/M](\d\d|[A-Za-z]{3,9})$/;

/** Return the first day of a month such as March 2025 or 2025-03, or null for another cell. @param {string} cell */
export function firstDayOfMonth(cell) {
  const [year, month] = MONTH_LAST.exec(cell)?.slice(1) ?? MONTH_FIRST.exec(cell)?.slice(1).reverse() ?? [];
  return year === undefined ? null : `${year}-${Number(month) || 1 + MONTH_NAMES.findIndex((name) => name.startsWith(month.toLowerCase()))}-01`;
}

/**
 * Parse a date as fractional days since 1970, or return null.
 * @param {string} cell
 * @param {DateOrder} first
 */
export function parseDate(cell, first = "day") {
  let [, year, month, day, ...clock] = YEAR_FIRST.exec(firstDayOfMonth(cell) ?? cell) ?? [];
  if (year === undefined) {
    const match = YEAR_LAST.exec(cell);
    if (match === null) return null;
    [, day, , month, year, ...clock] = match;
    if (first === "month") [day, month] = [month, day];
  }
  const date = new Date(Date.UTC(Number(year), Number(month) - 1, Number(day)));
  if (date.getUTCMonth() !== Number(month) - 1 || date.getUTCDate() !== Number(day)) return null;
  return date.getTime() / DAY_MS + clockHours(clock) / 24;
}

/** @param {(string | undefined)[]} clock hours, minutes, seconds, and a or p */
function clockHours([hours = "0", minutes = "0", seconds = "0", half]) {
  const hour = half === undefined ? Number(hours) : (Number(hours) % 12) + (half.toLowerCase() === "p" ? 12 : 0);
  return hour + Number(minutes) / 60 + Number(seconds.replace(",", ".")) / 3600;
}

/** Parse a time such as 08:15 or 8:15 pm as hours, or return null. @param {string} cell */
export function parseTime(cell) {
  const match = TIME.exec(cell);
  return match === null ? null : clockHours(match.slice(1));
}

/**
 * Detect whether a column's dates start with the day or the month. Return null if ambiguous.
 * @param {string[]} cells
 * @returns {DateOrder | null}
 */
export function detectDateOrder(cells) {
  const matches = cells.map((cell) => YEAR_LAST.exec(cell)).filter((match) => match !== null);
  if (matches.length === 0 || matches.some(([, , sign]) => sign === ".")) return "day"; // dotted dates are always day-first
  if (matches.some(([, one]) => Number(one) > 12)) return "day";
  return matches.some(([, , , other]) => Number(other) > 12) ? "month" : null;
}

/** Format a number, or days since 1970 as an ISO date. @param {number} value @param {string} kind @param {number} digits significant digits */
export const formatValue = (value, kind, digits = 15) =>
  kind === "date" ? new Date(Math.round(value * DAY_MS)).toISOString().slice(0, 10) : String(Number(value.toPrecision(digits)));
