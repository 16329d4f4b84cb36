// Selects and prepares the data that a task may read.

import { UnsuitableDataError } from "../media/model_input.js";
import { TaskError } from "./errors.js";

/** @import { Mount, MountSource, NamedBytes } from "../types.js" */

/**
 * Select the mounts that a task requests. Throw TaskError if a required one is missing (BIND-017).
 * @param {MountSource[]} available
 * @param {string[]} requested
 */
export function selectMounts(available, requested) {
  const chosen = [];
  for (const spec of requested) {
    const name = spec.replace(/\?$/, "");
    const match = available.find((mount) => mount.name === name);
    if (match) chosen.push(match);
    else if (name === spec) throw new TaskError("mount_unknown", `this phone has no dataset named '${name}'`);
  }
  return chosen;
}

/**
 * Prepare a mount's files for a task. Data that does not fit the task counts as absent (PHONE-063).
 * @param {MountSource} source
 * @param {NamedBytes[]} inputs
 * @returns {Promise<Mount>}
 */
export async function openMount(source, inputs) {
  try {
    return "files" in source ? source : { name: source.name, files: await source.prepare(inputs) };
  } catch (error) {
    throw error instanceof UnsuitableDataError ? new TaskError("mount_unknown", error.message) : error;
  }
}
