// Pure functions that arrange experiments' stored scores for charts and tables.

import { metricsText } from "../format.js";
import { SPLITS, objectiveMetric } from "./axes.js";

/** @import { Curve, Experiment, ResultRow } from "../types.js" */

/** Convert the rows of one device's federated or local models to a curve. @param {ResultRow[]} rows @param {string | null} [objective] @returns {Curve} */
export function curveOf(rows, objective = null) {
  const rounds = [...new Set(rows.map(({ round }) => round))].sort((a, b) => a - b);
  const indexes = new Map(rounds.map((round, n) => [round, n]));
  /** @type {Curve} */
  const curve = { rounds, objective, round_ids: [], breaks: [], samples: [], metrics: Object.create(null), training_metrics: Object.create(null), test_metrics: Object.create(null) };
  for (const { round, split, metric, value } of rows) (curve[SPLITS[split].field][metric] ??= rounds.map(() => null))[indexes.get(round) ?? 0] = value;
  return curve;
}

/** Return a key that is equal for experiments that were scored on the same devices and data. @param {Experiment} experiment */
export const populationKey = ({ result, order }) => JSON.stringify([result?.best?.population ?? [order?.participants?.toSorted(), order?.test_on], order?.hyperparams?.dataset ?? "train"]);

/** Return the best score, or null. An earlier release's experiment has no `result`. @param {Experiment} experiment */
function bestScore({ result, best_accuracy: accuracy, best_loss: loss }) {
  // Stored: 0.3.0
  const [objective, value] = result ? [result.objective, result.best?.value] : accuracy === null ? ["min:loss", loss] : ["max:accuracy", accuracy];
  return objective && typeof value === "number" ? { objective, value } : null;
}

/** @param {Experiment} experiment */
export function bestText(experiment) {
  const best = bestScore(experiment);
  return best ? metricsText({ [objectiveMetric(best.objective)]: best.value }) : "";
}

/** Return a sort key that is higher for a better score. @param {Experiment} experiment */
export function bestKey(experiment) {
  const best = bestScore(experiment);
  return best && (best.objective.startsWith("min:") ? -best.value : best.value);
}

/** Split experiments into groups whose best scores can be ranked, with the unranked ones last. @param {Experiment[]} experiments */
export function comparableGroups(experiments) {
  /** @type {Map<string, Experiment[]>} */
  const groups = new Map();
  for (const experiment of experiments.toSorted((a, b) => Number(!bestScore(a)) - Number(!bestScore(b)))) {
    const best = bestScore(experiment), key = best ? best.objective + populationKey(experiment) : "";
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key)?.push(experiment);
  }
  return [...groups.values()];
}
