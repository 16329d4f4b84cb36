// Reads the header of a safetensors file.

const LENGTH_BYTES = 8;
/** The largest model whose values the page reads. Tabular and digit models are far smaller. */
export const SMALL_MODEL_BYTES = 2 ** 23;

/**
 * Return how many bytes of a file the page needs: all of a small one, otherwise the header, if it has one.
 * @param {Uint8Array} start the first 8 bytes
 * @param {number} size
 */
export function previewLength(start, size) {
  if (size <= SMALL_MODEL_BYTES) return size;
  return headerEnd(start) <= size ? headerEnd(start) : 0;
}

/** @param {Uint8Array} bytes */
const headerEnd = (bytes) => LENGTH_BYTES + Number(new DataView(bytes.buffer, bytes.byteOffset, bytes.length).getBigUint64(0, true));

/**
 * Return the metadata, the tensors' descriptions and the offset of their values. Throw if the file has another format.
 * @param {Uint8Array} bytes
 * @returns {{ metadata: Record<string, string>, tensors: Record<string, any>, start: number }}
 */
export function readHeader(bytes) {
  const start = headerEnd(bytes);
  if (start > bytes.length) throw new RangeError("the header is longer than the file");
  const { __metadata__: metadata = {}, ...tensors } = JSON.parse(new TextDecoder().decode(bytes.subarray(LENGTH_BYTES, start)));
  return { metadata, tensors, start };
}
