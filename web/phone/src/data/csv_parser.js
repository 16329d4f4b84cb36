// CSV parsing: detects the encoding and the separator, and splits the text into cells.

import { InvalidTableError } from "./import_errors.js";
import { isMissing, isNumber } from "./cell_values.js";

const SEPARATORS = [",", ";", "\t", "|"];
const LINE_END = /\r\n|\r|\n/;
const SAMPLE_SIZE = 1 << 18; // characters sampled to detect the separator
/** Magic numbers of binary formats, with the advice to show for each. @type {[string, string][]} */
const BINARY_FORMATS = [
  ["PK\x03\x04", "an Excel workbook or a ZIP archive; export the sheet as CSV"],
  ["\xd0\xcf\x11\xe0", "a legacy Excel file; export the sheet as CSV"],
  ["PAR1", "a Parquet file; save it as CSV"],
  ["%PDF", "a PDF file; choose a CSV file"],
  ["\x1f\x8b", "a compressed file; decompress it first"],
];

/**
 * Decode a file by its byte order mark, otherwise as UTF-8 if valid, otherwise as Windows-1252.
 * @param {Uint8Array} bytes
 * @returns {{ text: string, isGuessed: boolean }}
 */
export function decodeText(bytes) {
  const start = String.fromCharCode(...bytes.subarray(0, 4));
  const other = BINARY_FORMATS.find(([magic]) => start.startsWith(magic));
  if (other !== undefined) throw new InvalidTableError(`this is ${other[1]}`);
  const utf16 = start.startsWith("\xff\xfe") ? "utf-16le" : start.startsWith("\xfe\xff") ? "utf-16be" : null;
  if (utf16 !== null) return { text: new TextDecoder(utf16).decode(bytes), isGuessed: false };
  if (bytes.subarray(0, SAMPLE_SIZE).includes(0)) throw new InvalidTableError("this is not a text file: it contains NUL bytes");
  try {
    return { text: new TextDecoder("utf-8", { fatal: true }).decode(bytes), isGuessed: false };
  } catch {
    // Treat mostly valid UTF-8 with a few stray bytes as UTF-8.
    const text = new TextDecoder().decode(bytes);
    const [letters, damaged] = [/[^\0-\x7f]/g, /\ufffd/g].map((pattern) => text.match(pattern)?.length ?? 0);
    if (damaged * 2 < letters) return { text, isGuessed: false };
    return { text: new TextDecoder("windows-1252").decode(bytes), isGuessed: true };
  }
}

/** Parser for quoted CSV (RFC 4180). */
class CsvReader {
  /** @param {string} text @param {string} separator */
  constructor(text, separator) {
    this.text = text;
    this.separator = separator;
    this.plain = new RegExp(`[^${separator === "|" ? "\\|" : separator}\r\n]*`, "y");
    this.at = 0;
    this.line = 1;
  }

  quoted() {
    let cell = "";
    for (;;) {
      const end = this.text.indexOf('"', this.at + 1);
      if (end < 0) throw new InvalidTableError(`line ${this.line}: a quote is not closed`);
      const part = this.text.slice(this.at + 1, end);
      this.line += part.split(LINE_END).length - 1;
      cell += part;
      this.at = end + 1;
      if (this.text[this.at] !== '"') return cell;
      cell += '"';
    }
  }

  cell() {
    if (this.text[this.at] === '"') return this.quoted();
    this.plain.lastIndex = this.at;
    const [cell] = /** @type {RegExpExecArray} */ (this.plain.exec(this.text));
    this.at += cell.length;
    return cell;
  }

  /** @returns {Row | null} */
  row() {
    if (this.at >= this.text.length) return null;
    const firstLine = this.line;
    const cells = [this.cell()];
    while (this.text[this.at] === this.separator) {
      this.at++;
      cells.push(this.cell());
    }
    const { line } = this;
    const end = /\r\n|\r|\n|$/y;
    end.lastIndex = this.at;
    const match = end.exec(this.text);
    if (match === null) throw new InvalidTableError(`line ${line}: unexpected text after a closing quote`);
    this.at += match[0].length;
    this.line += 1;
    return { cells: cells.map((cell) => cell.trim()), firstLine, line, ...(line > firstLine && { rawCells: cells }) };
  }
}

/** @typedef {{ cells: string[], firstLine: number, line: number, rawCells?: string[] }} Row `rawCells` are the untrimmed cells of a row that spans lines */

/** @param {string} text @param {string} separator @returns {Row[]} the non-blank rows */
function parseRows(text, separator) {
  const isNonBlank = (/** @type {Row} */ { cells }) => cells.some((cell) => cell !== "");
  if (!text.includes('"')) {
    const lines = text.split(LINE_END);
    return lines.map((line, n) => ({ cells: line.split(separator).map((cell) => cell.trim()), firstLine: n + 1, line: n + 1 })).filter(isNonBlank);
  }
  const reader = new CsvReader(text, separator);
  const rows = [];
  for (let row; (row = reader.row()) !== null; ) if (isNonBlank(row)) rows.push(row);
  return rows;
}

/** Return the most frequent value (the largest, in a tie) and its count. @param {number[]} values */
export function mostFrequent(values) {
  /** @type {Map<number, number>} */
  const counts = new Map();
  for (const value of values) counts.set(value, (counts.get(value) ?? 0) + 1);
  return [...counts].sort((one, other) => other[1] - one[1] || other[0] - one[0])[0] ?? [0, 0];
}

/**
 * Score a separator from 0 to 1. A good one gives rows of equal length and leaves no other separator in the cells.
 * @param {string} text
 * @param {string} separator
 */
function scoreSeparator(text, separator) {
  let rows;
  try {
    rows = parseRows(text, separator);
  } catch {
    return 0;
  }
  const [width, frequency] = mostFrequent(rows.map(({ cells }) => cells.length).filter((count) => count > 1));
  if (frequency === 0) return 0;
  const cells = rows.filter((row) => row.cells.length === width).flatMap((row) => row.cells);
  const others = SEPARATORS.filter((candidate) => candidate !== separator);
  const isClean = (/** @type {string} */ cell) => isNumber(cell) || !others.some((candidate) => cell.includes(candidate));
  return (frequency / rows.length) * (cells.filter(isClean).length / cells.length);
}

/**
 * Return a note if a quoted cell spans lines that would all be complete rows without its quotes.
 * Prose can look like that by chance, so there is no note if most of the rows that span lines do not.
 * Throw if the quotes are ditto marks.
 * @param {string} separator
 * @param {Row[]} rows
 */
export function joinedLineNotes(separator, rows) {
  const multiline = rows.filter(({ firstLine, line }) => line > firstLine);
  const suspects = multiline.filter(({ rawCells = [] }) => {
    const lines = rawCells.map((cell) => (LINE_END.test(cell) ? cell : "x")).join(separator).split(LINE_END);
    return lines.every((line) => line.trim() === "" || line.split(separator).length === rawCells.length);
  });
  const [joined] = suspects;
  if (joined === undefined || 2 * suspects.length < multiline.length) return [];
  const isBoundary = (/** @type {string} */ character) => `${separator}\r\n`.includes(character);
  if (joined.rawCells?.some((cell) => cell.includes(separator) && LINE_END.test(cell) && isBoundary(cell[0]) && isBoundary(cell.slice(-1)))) {
    throw new InvalidTableError(`lines ${joined.firstLine} and ${joined.line}: a cell holds only a quote; replace it with its value`);
  }
  return [`Lines ${joined.firstLine} to ${joined.line} were read as one row, because a pair of quotes spans them. If they are separate rows, remove these quotes and check the file for others.`];
}

/**
 * Split text into rows, skipping blank ones.
 * @param {string} text
 * @returns {{ separator: string, rows: Row[] }}
 */
export function splitRows(text) {
  const normalized = text.replace(/^\ufeff/, "").normalize();
  if (/^\s*(\{\s*"|\[\s*[[{]|<(!doctype|html|table|\?xml|meta)\b)/i.test(normalized)) {
    throw new InvalidTableError("this is JSON or a web page, not a table; export it as CSV");
  }
  // Sample complete lines only. A first line longer than the sample is not a table row.
  const start = normalized.length > SAMPLE_SIZE ? normalized.slice(0, normalized.lastIndexOf("\n", SAMPLE_SIZE) + 1) : normalized;
  const scores = SEPARATORS.map((candidate) => scoreSeparator(start, candidate));
  const separator = SEPARATORS[scores.indexOf(Math.max(...scores))];
  const rows = parseRows(normalized, separator);
  if (rows.every(({ cells }) => cells.every(isMissing))) {
    throw new InvalidTableError("the file is empty: its first line must name the columns");
  }
  return { separator, rows };
}
