// A guest's read-only file. Reads are served from its chunks, which are never joined; a Blob is read on demand.
/* global FileReaderSync */

import { File, OpenFile, wasi } from "@bjorn3/browser_wasi_shim";

/** @import { Bytes } from "../types.js" */

/** Holds a read that spans chunks. It is reused, because the browser frees garbage late. */
let scratch = new Uint8Array();

export class InputFile extends File {
  /** @param {(Bytes | Blob)[]} chunks */
  constructor(chunks) {
    super([], { readonly: true });
    this.chunks = chunks;
    this.starts = [0];
    for (const [n, chunk] of chunks.entries()) this.starts.push(this.starts[n] + ("size" in chunk ? chunk.size : chunk.length));
    /** The chunk that was read last. */
    this.current = { index: -1, bytes: new Uint8Array() };
  }

  get size() {
    return BigInt(this.starts[this.chunks.length]);
  }

  /** Return a view from an offset to the end of its chunk. @param {number} offset */
  viewAt(offset) {
    let index = this.starts[this.current.index] <= offset ? this.current.index : 0;
    while (this.starts[index + 1] <= offset) index++;
    if (index !== this.current.index) {
      const chunk = this.chunks[index];
      this.current = { index, bytes: "size" in chunk ? new Uint8Array(new FileReaderSync().readAsArrayBuffer(chunk)) : chunk };
    }
    return this.current.bytes.subarray(offset - this.starts[index]);
  }

  /** Return a range of the file, which is valid until the next read of any file. @param {number} offset @param {number} maxBytes */
  read(offset, maxBytes) {
    const length = Math.max(0, Math.min(maxBytes, Number(this.size) - offset));
    for (let copied = 0; copied < length; ) {
      const view = this.viewAt(offset + copied).subarray(0, length - copied);
      if (view.length === length) return view;
      if (scratch.length < length) scratch = new Uint8Array(length);
      scratch.set(view, copied);
      copied += view.length;
    }
    return scratch.subarray(0, length);
  }

  /** @type {File["path_open"]} */
  path_open(oflags, base, flags) {
    const result = super.path_open(oflags, base, flags);
    return result.fd_obj === null ? result : { ...result, fd_obj: new OpenInputFile(this) };
  }
}

class OpenInputFile extends OpenFile {
  /** @type {OpenFile["fd_read"]} */
  fd_read(size) {
    const result = this.fd_pread(size, this.file_pos);
    this.file_pos += BigInt(result.data.length);
    return result;
  }
  /** @type {OpenFile["fd_pread"]} */
  fd_pread(size, offset) {
    if (offset < 0) return { ret: wasi.ERRNO_INVAL, data: new Uint8Array() };
    return { ret: wasi.ERRNO_SUCCESS, data: /** @type {InputFile} */ (this.file).read(Number(offset), size) };
  }
  /** @type {OpenFile["fd_seek"]} */
  fd_seek(offset, whence) {
    return whence === wasi.WHENCE_END ? super.fd_seek(this.file.size + offset, wasi.WHENCE_SET) : super.fd_seek(offset, whence);
  }
  fd_allocate() {
    return wasi.ERRNO_BADF;
  }
  fd_filestat_set_size() {
    return wasi.ERRNO_BADF;
  }
}
