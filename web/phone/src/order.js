// Parses and validates ios/<device>/down/order (specs/phone.md, PHONE-001, PHONE-002, PhoneOrder).

/** @import { ConsentQuestion, FileParts, Limits, Order, PhoneFile, PhoneSum, PhoneTask } from "./types.js" */

const VERSION = 1;
const WEEK_S = 604800;
const MAX_BYTES = 4 * 1024 * 1024;
const MIN_CONTRIBUTORS = 3;
const ID = /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/;
const DERIVED_ID = /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}(:[A-Za-z0-9][A-Za-z0-9._-]{0,63})*$/;
const FILE = /^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$/;
const MOUNT = /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}\??$/;
const SHA256 = /^[0-9a-f]{64}$/;
const SUBJECT = /^([A-Za-z0-9][A-Za-z0-9._-]{0,63}|sha256:[0-9a-f]{64})$/;

/** A payload is invalid; `refusal` is the reason code. */
export class InvalidOrderError extends Error {
  /** @param {string} refusal @param {string} detail */
  constructor(refusal, detail) {
    super(`${refusal}: ${detail}`);
    this.refusal = refusal;
  }
}

/** @param {boolean} isValid @param {string} path */
function check(isValid, path) {
  if (!isValid) throw new InvalidOrderError("malformed", path);
}

/** @param {any} value */
const isObject = (value) => typeof value === "object" && value !== null && !Array.isArray(value);
/** @param {any} value @param {RegExp | null} [pattern] */
const isText = (value, pattern) => typeof value === "string" && (!pattern || pattern.test(value));
/** @param {any} value @param {number} min */
const isCount = (value, min) => Number.isSafeInteger(value) && value >= min;

/**
 * @template T
 * @param {any} value
 * @param {(each: any, place: string) => T} parseItem
 * @param {string} path
 * @returns {T[]}
 */
function parseList(value, parseItem, path) {
  const items = value ?? [];
  check(Array.isArray(items), path);
  return items.map((/** @type {any} */ item, /** @type {number} */ n) => parseItem(item, `${path}.${n}`));
}

/** @param {any} value @param {string} path @returns {FileParts} */
function parseParts({ stable, rest }, path) {
  check(isText(rest, SHA256) && isText(stable?.sha256, SHA256), path);
  const isRange = (/** @type {any} */ range) => Array.isArray(range) && range.length === 2 && range.every((number) => isCount(number, 0));
  check(Array.isArray(stable.ranges) && stable.ranges.every(isRange), `${path}.stable.ranges`);
  return { stable: { sha256: stable.sha256, ranges: stable.ranges }, rest };
}

/** @param {any} value @param {string} path @returns {PhoneFile} */
export function parseFile(value, path) {
  check(isObject(value), path);
  check(isText(value.name, FILE), `${path}.name`);
  check(isText(value.sha256, SHA256), `${path}.sha256`);
  check(isCount(value.size, 0), `${path}.size`);
  return { name: value.name, sha256: value.sha256, size: value.size, ...(value.parts && { parts: parseParts(value.parts, `${path}.parts`) }) };
}

/** @param {RegExp | null} pattern @returns {(value: any, place: string) => string} */
function stringParser(pattern) {
  return (value, path) => {
    check(isText(value, pattern), path);
    return value;
  };
}

/** @param {any} value @returns {Record<string, string>} */
function parseEnv(value) {
  const env = value ?? {};
  check(isObject(env) && Object.values(env).every((entry) => isText(entry)), "task.env");
  return { ...env };
}

/** @param {any} value @returns {Limits} */
function parseLimits(value) {
  const merged = { memory_mb: 256, wall_s: null, out_mb: 64, stdout_mb: 16, ...value };
  for (const name of ["memory_mb", "out_mb", "stdout_mb"]) {
    check(isCount(merged[name], 1), `task.limits.${name}`);
  }
  const wall = merged.wall_s ?? null;
  check(wall === null || (typeof wall === "number" && wall > 0), "task.limits.wall_s");
  return { memory_mb: merged.memory_mb, wall_s: wall, out_mb: merged.out_mb, stdout_mb: merged.stdout_mb, ...(merged.auto === true && { auto: true }) };
}

/** @param {any} value @returns {PhoneSum} */
function parseSum(value) {
  check(isObject(value), "task.sum");
  const { id, at_least, limit = null } = value;
  check(isText(value.file, FILE), "task.sum.file");
  check(isText(id, DERIVED_ID), "task.sum.id");
  check(isCount(at_least, MIN_CONTRIBUTORS), "task.sum.at_least");
  check(limit === null || (typeof limit === "number" && limit > 0), "task.sum.limit");
  const [plan, program] = [parseFile(value.plan, "task.sum.plan"), parseFile(value.program, "task.sum.program")];
  return { file: value.file, id, at_least, limit, plan, program };
}

/** @param {any} value @returns {PhoneTask} */
function parseTask(value) {
  check(isObject(value), "task");
  const { task_id, attempt, remaining_s } = value;
  check(isText(task_id, DERIVED_ID) && task_id.length <= 200, "task.task_id");
  check(isCount(attempt, 1), "task.attempt");
  check(typeof remaining_s === "number" && remaining_s >= 0 && remaining_s <= WEEK_S, "task.remaining_s");
  return {
    task_id,
    attempt,
    remaining_s,
    image: parseFile(value.image, "task.image"),
    args: parseList(value.args, stringParser(null), "task.args"),
    env: parseEnv(value.env),
    inputs: parseList(value.inputs, parseFile, "task.inputs"),
    outputs: parseList(value.outputs, stringParser(FILE), "task.outputs"),
    ...((value.sum ?? null) !== null && { sum: parseSum(value.sum) }),
    mounts: parseList(value.mounts, stringParser(MOUNT), "task.mounts"),
    limits: parseLimits(value.limits),
  };
}

/** @param {any} value @param {string} path @returns {ConsentQuestion} */
function parseQuestion(value, path) {
  check(isObject(value) && isText(value.subject, SUBJECT), `${path}.subject`);
  const label = value.label ?? undefined;
  check(label === undefined || isText(label), `${path}.label`);
  return { subject: value.subject, label };
}

/**
 * Parse a PhoneOrder. Throw InvalidOrderError if the payload is invalid.
 * @param {string} payload
 * @returns {Order}
 */
export function readOrder(payload) {
  check(payload.length <= MAX_BYTES, "payload too large");
  let value;
  try {
    value = JSON.parse(payload);
  } catch (error) {
    throw new InvalidOrderError("malformed", String(error));
  }
  check(isObject(value), "not an object");
  check(isText(value.order_id, ID), "order_id");
  const version = value.v ?? 1;
  check(isCount(version, 1), "v");
  if (version > VERSION) throw new InvalidOrderError("newer_version", `v ${version}`);
  const pause = value.pause ?? null;
  check(pause === null || isText(pause), "pause");
  const { readiness = null, why = null } = value;
  check(readiness === null || isText(readiness), "readiness");
  check(why === null || isText(why), "why");
  const bridgeVerdict = readiness === null ? null : { readiness, why: why ?? "" };
  const rawTask = value.task ?? null;
  const questions = parseList(value.questions, parseQuestion, "questions");
  return { order_id: value.order_id, task: rawTask === null ? null : parseTask(rawTask), pause, bridgeVerdict, questions };
}
