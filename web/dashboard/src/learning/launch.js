// Starts an experiment under a name that a person can say, and shows it.

import { order, part, read } from "../live/api.js";
import { address, go } from "../route.js";
import { nextName } from "./order.js";

/** What the service said when this page started an experiment, such as who was left out. @type {Map<string, string[]>} */
export const notes = new Map();

/** @param {string} path that starts one @param {Record<string, any>} fields @param {string} about what its name begins with, unless it has one */
export async function launch(path, fields, about) {
  /** @type {import("../types.js").Experiment[]} */
  const known = JSON.parse(await read(`experiments?q=${part(nextName(about, []).slice(0, -1))}&limit=50`)).items;
  const started = await order(path, { experiment_id: nextName(about, known.map(({ experiment_id: id }) => id)), ...fields });
  notes.set(started.experiment_id, started.notes ?? []);
  go(address("experiments", started.experiment_id));
}
