// The stored layout of downloaded files (PHONE-094): a record under "file DIGEST", and the content under
// "chunk DIGEST START END". Chunks are bytes, because private browsing cannot store a Blob.

import { prefixRange } from "./database.js";
import { filesToEvict } from "./file_eviction.js";
import { partsOf } from "./file_parts.js";

/** @import { Database } from "./database.js" */
/** @import { Bytes, FileParts, PhoneFile } from "../types.js" */

/** @typedef {{ sha256: string, size: number, parts?: FileParts, isVerified?: boolean, usedMs: number }} FileRecord */
/** @typedef {({ bytes: Bytes } | { parts: FileParts, rest: Bytes }) & { used: number }} LegacyFile stored under its digest by earlier releases */

export const CHUNK_BYTES = 2 ** 20;

/** Return a digest that detects damage, or null on plain HTTP, which lacks the browser's fast SHA-256. @param {Bytes} bytes */
async function checksum(bytes) {
  return globalThis.crypto?.subtle ? btoa(String.fromCharCode(...new Uint8Array(await crypto.subtle.digest("SHA-256", bytes)))) : null;
}

/** A cache, so that what cannot be read counts as absent, and a failed write is not an error. */
export class ChunkStore {
  /** @param {Pick<Database, "transact" | "entries">} database */
  constructor(database) {
    this.database = database;
  }

  /** @param {(table: IDBObjectStore) => IDBRequest<any>} makeRequest */
  read(makeRequest) {
    return this.database.transact("files", "readonly", makeRequest).catch(() => undefined);
  }

  /** @param {IDBKeyRange | string} range */
  readContent(range) {
    return this.database.entries("files", range).catch(() => new Map());
  }

  /** Return whether the write succeeded. @param {(table: IDBObjectStore) => IDBRequest<any> | void} makeRequests */
  write(makeRequests) {
    return this.database.transact("files", "readwrite", makeRequests).then(() => true, () => false);
  }

  /** @param {string} sha256 @returns {Promise<FileRecord | undefined>} */
  record(sha256) {
    return this.read((table) => table.get(`file ${sha256}`));
  }

  /** @param {FileRecord} record */
  putRecord(record) {
    return this.write((table) => table.put(record, `file ${record.sha256}`));
  }

  /** @param {FileRecord} record @param {number} start @param {Bytes} bytes must fill its buffer, all of which is stored */
  async putChunk(record, start, bytes) {
    const chunk = { bytes, checksum: await checksum(bytes) };
    return this.write((table) => {
      table.put(record, `file ${record.sha256}`);
      table.put(chunk, `chunk ${record.sha256} ${start} ${start + bytes.length}`);
    });
  }

  /** Mark a verified file as used, and store it again if it is missing and fits. @param {PhoneFile} file @param {Bytes[]} chunks */
  async refresh({ name, sha256, size }, chunks) {
    const record = { sha256, size, isVerified: true, usedMs: Date.now() };
    if ((await this.missingBytes({ name, sha256, size })) === 0) return this.putRecord(record);
    let start = 0;
    for (const chunk of chunks) {
      if (!(await this.putChunk(record, start, chunk))) return this.delete(sha256);
      start += chunk.length;
    }
  }

  /** Return the start and end of a file's chunks, up to the first gap. @param {string} sha256 */
  async spans(sha256) {
    const ends = new Map();
    for (const key of (await this.read((table) => table.getAllKeys(prefixRange(`chunk ${sha256} `)))) ?? []) {
      const [start, end] = key.split(" ").slice(2).map(Number);
      ends.set(start, Math.max(end, ends.get(start) ?? 0)); // two Workers may have downloaded the file
    }
    const spans = [];
    for (let start = 0; ends.get(start) > start; start = ends.get(start)) spans.push([start, ends.get(start)]);
    return spans;
  }

  /** Return a file's chunks, up to the first that is missing or damaged. @param {string} sha256 @returns {Promise<Bytes[]>} */
  async chunks(sha256) {
    const chunks = [];
    const [spans, stored] = [await this.spans(sha256), await this.readContent(prefixRange(`chunk ${sha256} `))];
    for (const [start, end] of spans) {
      const key = `chunk ${sha256} ${start} ${end}`;
      const chunk = stored.get(key);
      if (!chunk || chunk.checksum !== (await checksum(chunk.bytes))) {
        await this.write((table) => table.delete(key));
        break;
      }
      chunks.push(chunk.bytes);
    }
    return chunks;
  }

  /** Return the number of bytes left to download, without reading any content. @param {PhoneFile} file @returns {Promise<number>} */
  async missingBytes(file) {
    const missing = file.size - ((await this.spans(file.sha256)).at(-1)?.[1] ?? 0);
    const parts = partsOf(file);
    return missing === 0 || parts === null ? missing : (await this.missingBytes(parts.stable)) + (await this.missingBytes(parts.rest));
  }

  /** @param {string} sha256 */
  delete(sha256) {
    return this.write((table) => {
      table.delete(`file ${sha256}`);
      table.delete(prefixRange(`chunk ${sha256} `));
    });
  }

  /** Delete a damaged file in either layout. @param {string} sha256 */
  async discard(sha256) {
    await this.delete(sha256);
    await this.write((table) => table.delete(sha256));
  }

  /** Delete the least recently used files (PHONE-091). */
  async evict() {
    /** @type {FileRecord[]} */
    const records = (await this.read((table) => table.getAll(prefixRange("file ")))) ?? [];
    records.sort((one, other) => one.usedMs - other.usedMs);
    for (const sha256 of filesToEvict(records.map(({ sha256, size, parts }) => [sha256, parts ? 0 : size]))) await this.delete(sha256);
  }

  // Stored: 0.3.0, for `legacyFile` and the splitting of such files.
  /**
   * Return a file of an earlier release in the current form.
   * @param {string} sha256
   * @returns {Promise<{ record: FileRecord, content: FileRecord, bytes: Bytes } | undefined>} `content` describes `bytes`
   */
  async legacyFile(sha256) {
    /** @type {LegacyFile | undefined} */
    const entry = (await this.readContent(sha256)).get(sha256);
    if (entry === undefined) return undefined;
    const bytes = "bytes" in entry ? entry.bytes : entry.rest;
    const record = { sha256, size: bytes.length, usedMs: entry.used };
    if ("bytes" in entry) return { record, content: record, bytes };
    const { parts } = entry;
    const size = parts.stable.ranges.reduce((sum, [, length]) => sum + length, bytes.length);
    return { record: { ...record, size, parts }, content: { ...record, sha256: parts.rest }, bytes };
  }

  /** Split the files of earlier releases into chunks. A file stays as it is while storage has no room for its copy. */
  async migrate() {
    for (const sha256 of (await this.read((table) => table.index("used").getAllKeys())) ?? []) {
      const file = await this.legacyFile(sha256);
      if (file === undefined) continue;
      let isStored = true;
      for (let start = 0; isStored && start < file.bytes.length; start += CHUNK_BYTES) {
        isStored = await this.putChunk(file.content, start, file.bytes.slice(start, start + CHUNK_BYTES));
      }
      if (isStored && (await this.putRecord(file.record))) await this.write((table) => table.delete(sha256));
      else await this.delete(file.content.sha256);
    }
  }
}
