// Starts an experiment with a readable name, and navigates to it.

import { encodeId, getText, submit } from "../api/client.js";
import { navigate, routeUrl } from "../route.js";
import { nextName } from "./request.js";

/** @param {string} path the API path that starts it @param {Record<string, any>} fields @param {string} prefix the prefix of the generated name */
export async function launchExperiment(path, fields, prefix) {
  /** @type {import("../types.js").Experiment[]} */
  const known = JSON.parse(await getText(`experiments?q=${encodeId(nextName(prefix, []).slice(0, -1))}&limit=50`)).items;
  const started = await submit(path, { experiment_id: nextName(prefix, known.map(({ experiment_id: id }) => id)), ...fields });
  navigate(routeUrl("experiments", started.experiment_id));
}
