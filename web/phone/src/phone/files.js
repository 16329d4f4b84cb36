// The Worker's files: loads them from storage, downloads what is missing, and verifies them (PHONE-094).

import { sha256 as hasher } from "@noble/hashes/sha2.js";

import { SMALL_MODEL_BYTES, previewLength } from "../data/safetensors.js";
import { concat } from "../guest/output.js";
import { hex } from "../sums/bytes.js";
import { CHUNK_BYTES } from "./chunk_store.js";
import { BridgeUnavailableError, RequestRejectedError } from "./errors.js";
import { joinParts, partsOf, sliceChunks, totalBytes } from "./file_parts.js";

/** @import { FileName } from "../guest/worker_client.js" */
/** @import { Bridge } from "./bridge.js" */
/** @import { ChunkStore } from "./chunk_store.js" */
/** @import { Bytes, PhoneFile } from "../types.js" */

/** @typedef {{ bridge: Pick<Bridge, "download">, onDownloaded: (bytes: number) => void }} Source */

/** The file is not stored, or is damaged. */
export class FileMissingError extends Error {}

/** @param {Bytes[]} chunks */
const digestOf = (chunks) => hex(chunks.reduce((hash, chunk) => hash.update(chunk), hasher.create()).digest());

/** Return a small file, or the header of a large one. @param {Bytes[]} chunks @param {number} size */
export const previewOf = (chunks, size) => concat(sliceChunks(chunks, 0, previewLength(concat(sliceChunks(chunks, 0, 8)), size)));

export class Files {
  /** @param {ChunkStore} store */
  constructor(store) {
    this.store = store;
    /** @type {Map<string, Bytes[]>} the verified files, which stay usable even if storage is full */
    this.opened = new Map();
    /** @type {Map<string, Bytes[]>} the files that are incomplete or not verified yet */
    this.pending = new Map();
    /** @type {Map<string, Bytes[]>} the verified files that are views of their parts */
    this.assembled = new Map();
    /** @type {Map<string, Promise<unknown>>} the running loads */
    this.loading = new Map();
    /** @type {FileName[]} */
    this.inUse = [];
  }

  /** Drop all other files from memory, and return their size in bytes. @param {FileName[]} inUse */
  async retain(inUse) {
    this.inUse = inUse;
    const needed = new Set();
    for (const file of inUse) {
      const parts = file.parts ?? (this.opened.has(file.sha256) ? undefined : (await this.store.record(file.sha256))?.parts);
      needed.add(file.sha256).add(parts?.stable.sha256).add(parts?.rest);
    }
    if (this.inUse !== inUse) return 0; // a later request decides
    let droppedBytes = 0;
    for (const files of [this.opened, this.pending, this.assembled]) {
      for (const [sha256, chunks] of files) {
        if (needed.has(sha256)) continue;
        files.delete(sha256);
        if (files !== this.assembled) droppedBytes += totalBytes(chunks);
      }
    }
    return droppedBytes;
  }

  /** Return a file without using the network. @param {string} sha256 */
  async open(sha256) {
    return this.opened.get(sha256) ?? this.assembled.get(sha256) ?? this.load(await this.describe(sha256), null);
  }

  /** Describe a stored file. @param {string} sha256 @returns {Promise<PhoneFile>} */
  async describe(sha256) {
    const record = (await this.readLegacy(sha256)) ?? (await this.store.record(sha256));
    if (record === undefined) throw new FileMissingError("the model is no longer stored on this device");
    return { ...record, name: "the model" };
  }

  /** Complete a file in storage and return its preview, without loading a stored backbone. @param {PhoneFile} file @param {Source | null} source */
  async preview(file, source) {
    const { sha256, size } = file;
    const parts = size > SMALL_MODEL_BYTES ? partsOf(file) : null;
    const stable = parts && (await this.store.record(parts.stable.sha256));
    if (parts && stable?.isVerified && (await this.store.missingBytes(parts.stable)) === 0) {
      await this.store.putRecord({ ...stable, usedMs: Date.now() });
      const header = previewOf(await this.load(parts.rest, source), size);
      await this.store.putRecord({ sha256, size, parts: file.parts, usedMs: Date.now() });
      if (parts.ranges.every(([offset]) => offset >= header.length)) return header;
    }
    return previewOf(await this.load(file, source), size);
  }

  /** Load a file that could not be migrated, and return its record. @param {string} sha256 */
  async readLegacy(sha256) {
    const file = await this.store.legacyFile(sha256);
    if (file) this.pending.set(file.content.sha256, [file.bytes]);
    return file?.record;
  }

  /**
   * Return a file. After a BridgeUnavailableError, another call resumes the download.
   * @param {PhoneFile} file
   * @param {Source | null} source null to use only what is stored
   * @returns {Promise<Bytes[]>}
   */
  async load(file, source) {
    const { sha256 } = file;
    while (this.loading.has(sha256)) await this.loading.get(sha256)?.catch(() => {}); // its caller gets the error
    const loaded = this.loadExclusively(file, source).finally(() => this.loading.delete(sha256));
    this.loading.set(sha256, loaded);
    return loaded;
  }

  /** @param {PhoneFile} file @param {Source | null} source */
  async loadExclusively(file, source) {
    const { name, sha256, size } = file;
    const opened = this.opened.get(sha256);
    if (opened) return this.store.refresh(file, opened).then(() => opened);
    const known = { ...file, parts: file.parts ?? (await this.store.record(sha256))?.parts };
    const isAssembled = (file.parts || (await this.store.missingBytes(known)) === 0) && (await this.store.missingBytes({ ...file, parts: undefined })) > 0;
    const parts = isAssembled ? partsOf(known) : null;
    if (parts === null || parts.rest.sha256 === sha256) return this.loadWhole(file, source);
    const chunks = joinParts(parts.ranges, await this.load(parts.stable, source), await this.load(parts.rest, source));
    if (!this.assembled.has(sha256) && digestOf(chunks) !== sha256) {
      await this.store.discard(sha256);
      if (source === null) throw new FileMissingError(`${name} is no longer stored on this device`);
      throw new RequestRejectedError("malformed", `${name}: the assembled parts do not match ${sha256}`);
    }
    await this.store.putRecord({ sha256, size, parts: known.parts, usedMs: Date.now() });
    this.assembled.set(sha256, chunks);
    return chunks;
  }

  /** @param {PhoneFile} file @param {Source | null} source */
  async loadWhole(file, source) {
    const { name, sha256, size } = file;
    if (!this.pending.has(sha256)) await this.readLegacy(sha256);
    const pending = this.pending.get(sha256);
    const chunks = pending ?? (await this.store.chunks(sha256));
    const storedBytes = totalBytes(chunks);
    const isVerified = !pending && storedBytes === size && (await this.store.record(sha256))?.isVerified;
    this.pending.set(sha256, chunks);
    if (source && storedBytes < size) await this.download(file, chunks, source).finally(() => this.store.evict());
    this.pending.delete(sha256);
    if (isVerified || digestOf(chunks) === sha256) {
      await this.store.putRecord({ sha256, size, isVerified: true, usedMs: Date.now() });
      this.opened.set(sha256, chunks);
      return chunks;
    }
    if (totalBytes(chunks) >= size) await this.store.discard(sha256);
    if (source === null) throw new FileMissingError(`${name} is no longer stored on this device`);
    if (storedBytes > 0) throw new BridgeUnavailableError(`${name}: the stored part of the download was damaged`);
    throw new RequestRejectedError("malformed", `${name}: the download does not match ${sha256}`);
  }

  /** Append the rest of a file to its chunks, and store each of them. @param {PhoneFile} file @param {Bytes[]} chunks @param {Source} source */
  async download(file, chunks, { bridge, onDownloaded }) {
    const { sha256, size } = file;
    const buffer = new Uint8Array(Math.min(size, CHUNK_BYTES));
    let [start, filled, hasRoom] = [totalBytes(chunks), 0, true];
    const flush = async () => {
      const chunk = buffer.slice(0, filled);
      chunks.push(chunk);
      hasRoom &&= await this.store.putChunk({ sha256, size, usedMs: Date.now() }, start, chunk);
      [start, filled] = [start + filled, 0];
      onDownloaded(chunk.length);
    };
    try {
      await bridge.download(file, start, async (bytes) => {
        while (bytes.length > 0) {
          const piece = bytes.subarray(0, CHUNK_BYTES - ((start + filled) % CHUNK_BYTES));
          buffer.set(piece, filled);
          filled += piece.length;
          bytes = bytes.subarray(piece.length);
          if ((start + filled) % CHUNK_BYTES === 0) await flush();
        }
      });
    } finally {
      if (filled > 0) await flush();
      if (!hasRoom) await this.store.delete(sha256); // leaves room for the task's result
    }
  }
}
