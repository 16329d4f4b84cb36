// Files as lists of chunks, and the assembly of those that the bridge offers in parts (PHONE-090). Nothing is copied.

/** @import { Bytes, PhoneFile } from "../types.js" */

/** @param {Bytes[]} chunks */
export const totalBytes = (chunks) => chunks.reduce((sum, { length }) => sum + length, 0);

/** Return views of a range of a file. @param {Bytes[]} chunks @param {number} start @param {number} end */
export function sliceChunks(chunks, start, end) {
  const views = [];
  let offset = 0;
  for (const chunk of chunks) {
    if (Math.max(start, offset) < Math.min(end, offset + chunk.length)) views.push(chunk.subarray(Math.max(0, start - offset), end - offset));
    offset += chunk.length;
  }
  return views;
}

/** Return a file's two downloads, or null if it has only one. @param {PhoneFile} file */
export function partsOf({ name, sha256, size, parts }) {
  if (!parts || parts.stable.sha256 === sha256) return null;
  const { ranges } = parts.stable;
  const stableSize = ranges.reduce((sum, [, length]) => sum + length, 0);
  return { ranges, stable: { name, sha256: parts.stable.sha256, size: stableSize }, rest: { name, sha256: parts.rest, size: size - stableSize } };
}

/**
 * Interleave a file's stable part with the rest.
 * @param {[offset: number, length: number][]} ranges the stable part's positions in the file
 * @param {Bytes[]} stable
 * @param {Bytes[]} rest
 */
export function joinParts(ranges, stable, rest) {
  let [stableRead, restRead, end] = [0, 0, 0];
  const placed = ranges.map(([offset, length]) => ({ offset, length, views: sliceChunks(stable, stableRead, (stableRead += length)) }));
  const chunks = [];
  for (const { offset, length, views } of placed.sort((one, other) => one.offset - other.offset || one.length - other.length)) {
    chunks.push(...sliceChunks(rest, restRead, (restRead += offset - end)), ...views);
    end = offset + length;
  }
  return [...chunks, ...sliceChunks(rest, restRead, Infinity)];
}
