// Instruments a module to record failed memory.grow instructions, which a page cannot otherwise observe.
//
// Each memory.grow becomes a call to an added function, which grows the memory and, on failure, stores the requested
// page count in an exported global. New types, functions, globals and exports are appended, so existing indexes do not
// change. For sections and encodings, see WebAssembly Core 2.0, chapter 5.

import { encodeLeb128, readLeb128 } from "./memory_limit.js";

/** @import { Bytes } from "../types.js" */

/** Name of the exported global: the page count of the last failed request, or 0. */
export const REFUSED = "roost:memory_refused";

export const TYPE = 1;
export const IMPORT = 2;
export const FUNCTION = 3;
export const GLOBAL = 6;
export const EXPORT = 7;
export const CODE = 10;
const I32 = 0x7f;
const GROW = 0x40;
const SIMD = 0xfd;
const CALL = 0x10;
const FUNC = 0;
const ORDER = [TYPE, IMPORT, FUNCTION, 4, 5, 13, GLOBAL, EXPORT, 8, 9, 12, CODE, 11];

/** The module uses an unsupported feature, so it is left uninstrumented. */
class UnsupportedModuleError extends Error {}

/** A cursor over a module's bytes. */
class ModuleReader {
  /** @param {Bytes} bytes @param {number} at */
  constructor(bytes, at = 0) {
    this.bytes = bytes;
    this.at = at;
  }

  readNumber() {
    const [value, next] = readLeb128(this.bytes, this.at);
    this.at = next;
    return value;
  }

  /** Skip LEB128 numbers of any sign and length. @param {number} count */
  skipNumbers(count) {
    for (; count > 0; count--) while ((this.bytes[this.at++] ?? 0) & 0x80);
  }

  /** Skip an opcode's immediates (section 5.4). @param {number} opcode */
  skipImmediates(opcode) {
    if (opcode === 0xfc) this.skipNumbers([0, 0, 0, 0, 0, 0, 0, 0, 2, 1, 2, 1, 2, 1, 2, 1, 1, 1][this.checkOpcode(this.readNumber(), 17)] ?? 0);
    else if (opcode === SIMD) this.skipSimd(this.checkOpcode(this.readNumber(), 0x113));
    else if (opcode === 0x0e) this.skipNumbers(this.readNumber() + 1);
    else if (opcode === 0x1c) this.skipNumbers(this.readNumber());
    else if (opcode === 0x43) this.at += 4;
    else if (opcode === 0x44) this.at += 8;
    else if (opcode >= 0x28 && opcode <= 0x3e) this.skipMemarg();
    else this.skipNumbers(operands(opcode));
  }

  /** @param {number} opcode of a SIMD instruction */
  skipSimd(opcode) {
    if (opcode <= 11 || opcode === 92 || opcode === 93) this.skipMemarg();
    else if (opcode === 12 || opcode === 13) this.at += 16;
    else if (opcode >= 21 && opcode <= 34) this.at += 1;
    else if (opcode >= 84 && opcode <= 91) {
      this.skipMemarg();
      this.at += 1;
    }
  }

  /** Skip a memarg: an alignment and an offset. */
  skipMemarg() {
    if (this.readNumber() >= 32) throw new UnsupportedModuleError("several memories");
    this.skipNumbers(1);
  }

  /** @param {number} value @param {number} max */
  checkOpcode(value, max) {
    if (value > max) throw new UnsupportedModuleError(`an instruction ${value}`);
    return value;
  }
}

/**
 * Return the number of LEB128 immediates of a single-byte opcode.
 * @param {number} opcode
 */
function operands(opcode) {
  if ([0x11, 0x13].includes(opcode)) return 2;
  if ((opcode >= 0x02 && opcode <= 0x04) || [0x0c, 0x0d, 0x10, 0x12, 0xd0, 0xd2].includes(opcode)) return 1;
  if ((opcode >= 0x20 && opcode <= 0x26) || (opcode >= 0x3f && opcode <= 0x42)) return 1;
  const none = [0x00, 0x01, 0x05, 0x0b, 0x0f, 0x1a, 0x1b, 0xd1];
  if (none.includes(opcode) || (opcode >= 0x45 && opcode <= 0xc4)) return 0;
  throw new UnsupportedModuleError(`an instruction ${opcode}`);
}

/** @param {Bytes} module @returns {Map<number, Bytes>} by id, without custom sections */
export function readSections(module) {
  const sections = new Map();
  const reader = new ModuleReader(module, 8);
  while (reader.at < module.length) {
    const id = module[reader.at++] ?? 0;
    const size = reader.readNumber();
    if (id !== 0) sections.set(id, module.subarray(reader.at, reader.at + size));
    reader.at += size;
  }
  return sections;
}

/** @param {Bytes | undefined} section @returns {number} */
export const countOf = (section) => (section ? readLeb128(section, 0)[0] : 0);

/** Append an entry to a vector section. @param {Bytes | undefined} section @param {number[]} entry */
export function appendEntry(section, entry) {
  const [count, from] = section ? readLeb128(section, 0) : [0, 0];
  return concat([encodeLeb128(count + 1), section?.subarray(from) ?? [], entry]);
}

/** @param {(number[] | Bytes)[]} parts @returns {Bytes} */
function concat(parts) {
  const result = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0));
  let at = 0;
  for (const part of parts) {
    result.set(part, at);
    at += part.length;
  }
  return result;
}

/** Count the imports of one kind. @param {Bytes | undefined} section @param {number} kind */
export function countImports(section, kind) {
  const reader = new ModuleReader(section ?? new Uint8Array([0]));
  let count = 0;
  for (let remaining = reader.readNumber(); remaining > 0; remaining--) {
    for (let name = 0; name < 2; name++) {
      const size = reader.readNumber();
      reader.at += size;
    }
    const importKind = reader.bytes[reader.at++];
    if (importKind === kind) count += 1;
    if (importKind === FUNC) reader.readNumber();
    else if (importKind === 3) reader.at += 2;
    else throw new UnsupportedModuleError("an imported table or memory");
  }
  return count;
}

/**
 * Return a function body with instructions replaced.
 * @param {Bytes} body
 * @param {Record<number, number[]>} replacements by opcode
 */
function replaceInstructions(body, replacements) {
  const reader = new ModuleReader(body);
  for (let remaining = reader.readNumber(); remaining > 0; remaining--) reader.skipNumbers(2);
  /** @type {(number[] | Bytes)[]} */
  const parts = [];
  let from = 0;
  while (reader.at < body.length) {
    const at = reader.at;
    const opcode = body[reader.at++] ?? 0;
    reader.skipImmediates(opcode);
    if (opcode in replacements) {
      parts.push(body.subarray(from, at), replacements[opcode]);
      from = reader.at;
    }
  }
  return from === 0 ? body : concat([...parts, body.subarray(from)]);
}

/** Build the function that wraps memory.grow. @param {number} flag index of the global */
function growWrapper(flag) {
  const keep = [0x20, 0, 0x24, ...encodeLeb128(flag)];
  const body = [1, 1, I32, 0x20, 0, GROW, 0, 0x22, 1, 0x41, 0x7f, 0x46, 0x04, 0x40, ...keep, 0x0b, 0x20, 1, 0x0b];
  return [...encodeLeb128(body.length), ...body];
}

/** @param {Bytes} code @param {Record<number, number[]>} replacements @param {number[]} added @returns {Bytes} */
export function rewriteCode(code, replacements, added) {
  const reader = new ModuleReader(code);
  const count = reader.readNumber();
  /** @type {(number[] | Bytes)[]} */
  const parts = [encodeLeb128(count + 1)];
  for (let remaining = count; remaining > 0; remaining--) {
    const size = reader.readNumber();
    const body = replaceInstructions(code.subarray(reader.at, reader.at + size), replacements);
    parts.push(encodeLeb128(body.length), body);
    reader.at += size;
  }
  return concat([...parts, added]);
}

/** @param {Bytes} module @returns {Bytes} */
function instrument(module) {
  const sections = readSections(module);
  const imports = sections.get(IMPORT);
  const code = sections.get(CODE);
  if (!code) return module;
  const type = countOf(sections.get(TYPE));
  const grow = countImports(imports, FUNC) + countOf(sections.get(FUNCTION));
  const flag = countImports(imports, 3) + countOf(sections.get(GLOBAL));
  const name = new TextEncoder().encode(REFUSED);
  sections.set(TYPE, appendEntry(sections.get(TYPE), [0x60, 1, I32, 1, I32]));
  sections.set(FUNCTION, appendEntry(sections.get(FUNCTION), encodeLeb128(type)));
  sections.set(GLOBAL, appendEntry(sections.get(GLOBAL), [I32, 1, 0x41, 0, 0x0b]));
  sections.set(EXPORT, appendEntry(sections.get(EXPORT), [name.length, ...name, 3, ...encodeLeb128(flag)]));
  sections.set(CODE, rewriteCode(code, { [GROW]: [CALL, ...encodeLeb128(grow)] }, growWrapper(flag)));
  return writeSections(module, sections);
}

/** Return a module with other sections. @param {Bytes} module @param {Map<number, Bytes>} sections is emptied */
export function writeSections(module, sections) {
  const parts = [module.subarray(0, 8)];
  for (const id of ORDER) {
    const section = sections.get(id);
    if (section) parts.push(concat([[id], encodeLeb128(section.length), section]));
    sections.delete(id);
  }
  if (sections.size > 0) throw new UnsupportedModuleError("a section");
  return concat(parts);
}

/**
 * Instrument a module to record failed memory growth. An unsupported module is returned unchanged.
 * @param {Bytes} module
 * @returns {Bytes}
 */
export function instrumentGrowth(module) {
  try {
    return instrument(module);
  } catch (error) {
    if (error instanceof UnsupportedModuleError || error instanceof RangeError) return module;
    throw error;
  }
}

/**
 * Return the page count of the guest's last failed memory.grow, or 0.
 * @param {WebAssembly.Instance} instance
 */
export function refusedPages(instance) {
  const flag = instance.exports[REFUSED];
  return flag instanceof WebAssembly.Global ? Number(flag.value) >>> 0 : 0;
}

/** Check whether a module has SIMD instructions, or instructions that this reader cannot decode. @param {Bytes} module */
export function mayUseSimd(module) {
  try {
    const reader = new ModuleReader(readSections(module).get(CODE) ?? new Uint8Array([0]));
    for (let bodies = reader.readNumber(); bodies > 0; bodies--) {
      const end = Math.min(reader.readNumber() + reader.at, reader.bytes.length);
      reader.skipNumbers(Math.min(2 * reader.readNumber(), end));
      while (reader.at < end) {
        const opcode = reader.bytes[reader.at++];
        if (opcode === SIMD) return true;
        reader.skipImmediates(opcode);
      }
    }
    return false;
  } catch (error) {
    if (error instanceof UnsupportedModuleError || error instanceof RangeError) return true;
    throw error;
  }
}
