// One linear memory for successive guests, because browsers free a finished guest's memory late (PHONE-094).
//
// A memory cannot shrink, so a guest's memory.size and memory.grow count its pages in a global. An access beyond that
// count may not trap, which is why only Roost's own guests run this way.

import { CODE, EXPORT, FUNCTION, GLOBAL, IMPORT, REFUSED, TYPE, appendEntry, countImports, countOf, readSections, rewriteCode, writeSections } from "./memory_growth.js";
import { encodeLeb128, readLeb128 } from "./memory_limit.js";

/** @import { Bytes } from "../types.js" */

const PAGE = 65536;
const MEMORY = 5; // the section
const [PAGES, MAX_PAGES] = ["roost:pages", "roost:max_pages"];
const [IF, END, RETURN, CALL, LOCAL_GET, GLOBAL_GET, GLOBAL_SET, SIZE, GROW] = [0x04, 0x0b, 0x0f, 0x10, 0x20, 0x23, 0x24, 0x3f, 0x40];
const [I32, VOID, CONST, MINUS_ONE, EQ, GT_U, ADD, SUB] = [0x7f, 0x40, 0x41, 0x7f, 0x46, 0x4b, 0x6a, 0x6b];

/** @param {string} name */
const encodeName = (name) => [name.length, ...new TextEncoder().encode(name)];

/** Build the function that replaces memory.grow. @param {number[][]} globals their encoded indexes */
function growFunction([refused, pages, maxPages]) {
  const refuseIfTrue = [IF, VOID, LOCAL_GET, 0, GLOBAL_SET, ...refused, CONST, MINUS_ONE, RETURN, END];
  const newPages = [GLOBAL_GET, ...pages, LOCAL_GET, 0, ADD];
  const checkLimit = [LOCAL_GET, 0, GLOBAL_GET, ...maxPages, GLOBAL_GET, ...pages, SUB, GT_U, ...refuseIfTrue];
  const growIfNeeded = [...newPages, SIZE, 0, GT_U, IF, VOID, ...newPages, SIZE, 0, SUB, GROW, 0, CONST, MINUS_ONE, EQ, ...refuseIfTrue, END];
  const body = [0, ...checkLimit, ...growIfNeeded, GLOBAL_GET, ...pages, ...newPages, GLOBAL_SET, ...pages, END];
  return [...encodeLeb128(body.length), ...body];
}

/** Compile a guest so that it imports its memory. @param {Bytes} image */
function compile(image) {
  const sections = readSections(image);
  const append = (/** @type {number} */ id, /** @type {number[]} */ entry) => {
    sections.set(id, appendEntry(sections.get(id), entry));
    return countOf(sections.get(id)) - 1;
  };
  const [initialPages] = readLeb128(/** @type {Bytes} */ (sections.get(MEMORY)), 2);
  const grow = countImports(sections.get(IMPORT), 0) + append(FUNCTION, encodeLeb128(append(TYPE, [0x60, 1, I32, 1, I32])));
  const globals = [REFUSED, PAGES, MAX_PAGES].map((name) => {
    const index = encodeLeb128(append(GLOBAL, [I32, 1, CONST, 0, END]));
    append(EXPORT, [...encodeName(name), 3, ...index]);
    return index;
  });
  sections.delete(MEMORY);
  append(IMPORT, [...encodeName("roost"), ...encodeName("memory"), 2, 0, ...encodeLeb128(initialPages)]);
  const replacements = { [GROW]: [CALL, ...encodeLeb128(grow)], [SIZE]: [GLOBAL_GET, ...globals[1]] };
  sections.set(CODE, rewriteCode(/** @type {Bytes} */ (sections.get(CODE)), replacements, growFunction(globals)));
  return { module: new WebAssembly.Module(writeSections(image, sections)), initialPages };
}

export class ReusableGuest {
  /** @param {Bytes} image @param {WebAssembly.Memory} memory */
  constructor(image, memory) {
    this.compiled = compile(image);
    this.memory = memory;
  }

  /** Whether the guest's initial memory is within a limit. @param {number} limitMb */
  fits(limitMb) {
    return this.compiled.initialPages * PAGE <= limitMb * 2 ** 20;
  }

  /**
   * Use a new instance, and zero the memory afterwards.
   * @template T
   * @param {WebAssembly.Imports} imports
   * @param {number} limitMb
   * @param {(instance: WebAssembly.Instance) => T} execute
   */
  run(imports, limitMb, execute) {
    const { memory, compiled: { module, initialPages } } = this;
    if (memory.buffer.byteLength < initialPages * PAGE) memory.grow(initialPages - memory.buffer.byteLength / PAGE);
    try {
      const instance = new WebAssembly.Instance(module, { ...imports, roost: { memory } });
      const globals = /** @type {Record<string, WebAssembly.Global>} */ (instance.exports);
      globals[PAGES].value = initialPages;
      globals[MAX_PAGES].value = Math.min(limitMb * 2 ** 20, 2 ** 32) / PAGE;
      return execute(instance);
    } finally {
      new Uint32Array(memory.buffer).fill(0);
    }
  }
}

/** Return the size of a guest's memory, as the guest sees it. @param {WebAssembly.Instance} instance @param {boolean} isReused */
export function memoryBytes({ exports }, isReused) {
  return isReused ? /** @type {WebAssembly.Global} */ (exports[PAGES]).value * PAGE : /** @type {WebAssembly.Memory} */ (exports.memory).buffer.byteLength;
}
