// Export format for the phone's local data: the drawings, the imported table, photos and texts.
//
// JSON: {"roost": "phone data", "v": 1, "sha256": …, "data": …}. The digest covers `data` as serialized by
// JSON.stringify. Table values are little-endian 32-bit floats, in base64.

import { MEDIA_CHOICES } from "../media/library.js";
import { SIDE } from "./digits.js";

/** @import { Drawing, CsvData, Choice } from "./datasets.js" */
/** @import { ExportedMedia } from "../media/library.js" */

/** @typedef {{ choice: Choice, drawings: Drawing[], csv: CsvData | null, media?: ExportedMedia }} LocalData */
/** @typedef {(bytes: Uint8Array) => string} Digest SHA-256 as hexadecimal digits */

export const MAX_BYTES = 100 * 2 ** 20;
export const MOUNT_NAME = /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/;
const KIND = "phone data";
const VERSION = 3;
const MAX_PIXEL = 16;
const MAX_LABEL = 100_000;
const CHOICES = ["demo", "draw", "csv", ...MEDIA_CHOICES];
const PHOTO_URL = /^data:image\/(png|jpeg);base64,/;
const CHUNK_SIZE = 0x8000; // an argument count that every browser supports

/** The file is not a usable export; the message gives the reason. */
export class InvalidExportError extends Error {}

const DAMAGED = "This export is damaged: it is incomplete or was modified. Export it again, or use an earlier export.";

/** @param {Uint8Array} bytes */
function toBase64(bytes) {
  let text = "";
  for (let at = 0; at < bytes.length; at += CHUNK_SIZE) text += String.fromCharCode(...bytes.subarray(at, at + CHUNK_SIZE));
  return btoa(text);
}

/** @param {ArrayLike<number>} numbers */
function encodeFloat32(numbers) {
  const view = new DataView(new ArrayBuffer(numbers.length * 4));
  for (let n = 0; n < numbers.length; n++) view.setFloat32(n * 4, numbers[n], true);
  return toBase64(new Uint8Array(view.buffer));
}

/** Encode values that need more precision than float32. @param {Float64Array} numbers */
function encodeFloat64(numbers) {
  const view = new DataView(new ArrayBuffer(numbers.length * 8));
  numbers.forEach((value, n) => view.setFloat64(n * 8, value, true));
  return toBase64(new Uint8Array(view.buffer));
}

/** @param {string} text */
function decodeBase64(text) {
  const binary = atob(text);
  const view = new DataView(new ArrayBuffer(binary.length));
  for (let n = 0; n < binary.length; n++) view.setUint8(n, binary.charCodeAt(n));
  return view;
}

/** @param {{ x: string, exact?: string }} table */
function decodeValues({ x, exact }) {
  const view = decodeBase64(exact ?? x);
  if (exact === undefined) return Float32Array.from({ length: view.byteLength / 4 }, (_, n) => view.getFloat32(n * 4, true));
  return Float64Array.from({ length: view.byteLength / 8 }, (_, n) => view.getFloat64(n * 8, true));
}

/** @param {unknown} data @param {Digest} digest */
const digestOf = (data, digest) => digest(new TextEncoder().encode(JSON.stringify(data)));

/**
 * Serialize the phone's local data for export.
 * @param {LocalData} own
 * @param {Digest} digest
 */
export function serializeExport({ choice, drawings, csv, media }, digest) {
  const { x = new Float32Array(), ...rest } = csv?.samples ?? {};
  const exact = x instanceof Float64Array && { exact: encodeFloat64(x) };
  const table = csv && { file: csv.file, mount: csv.mount, label: csv.label, ...rest, x: encodeFloat32(x), ...exact };
  const data = { choice, drawings: drawings.map(({ label, pixels }) => ({ label, pixels })), table, media };
  return JSON.stringify({ roost: KIND, v: VERSION, sha256: digestOf(data, digest), data });
}

/**
 * Parse and validate an export. Reformatted JSON is accepted.
 * @param {string} text
 * @param {Digest} digest
 * @returns {LocalData}
 */
export function parseExport(text, digest) {
  const exported = parseJson(text);
  if (exported?.roost !== KIND) {
    throw new InvalidExportError("This file is not a Roost export. To load a table, use “Table” above.");
  }
  if (typeof exported.v === "number" && exported.v > VERSION) {
    throw new InvalidExportError("This file was exported by a newer version of Roost. Upgrade the Roost that you are connected to.");
  }
  const { data } = exported;
  if (exported.sha256 !== digestOf(data ?? null, digest) || !isLocalData(data)) throw new InvalidExportError(DAMAGED);
  const { choice, drawings, table, media } = data;
  const common = { choice, drawings, ...(media && { media }) };
  if (table === null) return { ...common, csv: null };
  const { file, mount, label, features, names, columns, output, empty, y } = table;
  const more = { ...(names && { names }), ...(columns && { columns, output }), ...(empty && { empty }) };
  const samples = { x: decodeValues(table), y, features, ...more };
  return { ...common, csv: { file, mount, label, samples } };
}

/** @param {string} text */
function parseJson(text) {
  try {
    return JSON.parse(text.replace(/^\ufeff/, ""));
  } catch {
    if (text.slice(0, 100).includes(`"${KIND}"`)) throw new InvalidExportError(DAMAGED);
    return null;
  }
}

/** @param {unknown} value @param {number} min @param {number} max */
const isIntegerIn = (value, min, max) => Number.isInteger(value) && Number(value) >= min && Number(value) <= max;

/** @param {any} data */
function isLocalData(data) {
  return (
    CHOICES.includes(data?.choice) &&
    Array.isArray(data.drawings) &&
    data.drawings.every(isDrawing) &&
    (data.table === null || isTable(data.table)) &&
    (data.media === undefined || isMedia(data.media))
  );
}

/** @param {any} media */
function isMedia(media) {
  const isPhoto = (/** @type {any} */ photo) => isStringList([photo?.label, photo?.url]) && PHOTO_URL.test(photo.url) && isBase64(photo.url.replace(PHOTO_URL, ""));
  const isText = (/** @type {any} */ entry) => isStringList([entry?.label, entry?.text]);
  return Array.isArray(media?.photos) && media.photos.every(isPhoto) && Array.isArray(media.texts) && media.texts.every(isText);
}

/** @param {any} drawing */
function isDrawing(drawing) {
  return (
    isIntegerIn(drawing?.label, 0, 9) &&
    Array.isArray(drawing.pixels) &&
    drawing.pixels.length === SIDE * SIDE &&
    drawing.pixels.every((/** @type {unknown} */ pixel) => isIntegerIn(pixel, 0, MAX_PIXEL))
  );
}

/** @param {unknown} text */
const isBase64 = (text) => typeof text === "string" && text.length % 4 === 0 && /^[A-Za-z0-9+/]*={0,2}$/.test(text);

/** @param {any} table */
function isTable(table) {
  if (![table?.file, table?.label, table?.mount, table?.x].every((text) => typeof text === "string")) return false;
  if (!MOUNT_NAME.test(table.mount) || !isIntegerIn(table.features, 1, MAX_BYTES) || !Array.isArray(table.y)) return false;
  if (![table.x, table.exact ?? ""].every(isBase64)) return false;
  const x = Array.from(decodeValues(table));
  const { names = new Array(table.features).fill(""), columns, output, empty = [] } = table;
  return (
    [names, empty].every(isStringList) &&
    names.length === table.features &&
    x.length > 0 &&
    x.length === table.y.length * table.features &&
    (columns === undefined
      ? x.every(Number.isFinite) && table.y.every((/** @type {unknown} */ label) => isIntegerIn(label, 0, MAX_LABEL))
      : x.every((value) => Math.abs(value) !== Infinity) && matchesSchema(columns, output, table))
  );
}

/** @param {unknown} list */
const isStringList = (list) => Array.isArray(list) && list.every((item) => typeof item === "string");

/** @param {any} columns @param {any} output @param {{ features: number, y: unknown[] }} table */
function matchesSchema(columns, output, { features, y }) {
  const isColumn = (/** @type {any} */ column) =>
    isStringList([column?.name, column?.kind, column?.unit ?? ""]) && (column.kind === "words" ? isStringList(column.words) : true);
  if (!Array.isArray(columns) || columns.length !== features || ![...columns, output].every(isColumn)) return false;
  if (output.kind === "number") return y.every(Number.isFinite);
  const { classes, numbers = classes } = output;
  if (!isStringList(classes) || !Array.isArray(numbers) || numbers.length !== classes.length) return false;
  return y.every((label) => (output.numbers ? numbers.includes(label) : isIntegerIn(label, 0, classes.length - 1)));
}

/** @param {CsvData} one @param {CsvData} other */
export function isSameTable(one, other) {
  const names = /** @type {const} */ (["file", "mount", "label"]);
  const lists = /** @type {const} */ (["x", "y"]);
  return (
    names.every((name) => one[name] === other[name]) &&
    lists.every((name) => {
      const [values, otherValues] = [one.samples[name], other.samples[name]];
      return values.length === otherValues.length && values.every((/** @type {number} */ value, /** @type {number} */ n) => Object.is(value, otherValues[n]));
    })
  );
}

/**
 * Merge imported drawings into the existing ones. Importing the same export twice adds nothing.
 * @param {Drawing[]} existing
 * @param {Drawing[]} imported
 */
export function mergeDrawings(existing, imported) {
  const key = (/** @type {Drawing} */ { label, pixels }) => `${label}:${pixels}`;
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const drawing of existing) counts.set(key(drawing), (counts.get(key(drawing)) ?? 0) + 1);
  const missing = imported.filter((drawing) => {
    const left = counts.get(key(drawing)) ?? 0;
    counts.set(key(drawing), left - 1);
    return left <= 0;
  });
  return [...existing, ...missing];
}
