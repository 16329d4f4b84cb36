// Pure functions for chart axes and paths. They use neither the clock nor the DOM.

/** @import { Curve, Split } from "../types.js" */

/** Each split's field in a curve and its label, in order of preference. */
export const SPLITS = /** @type {const} */ ({
  held_out: { field: "metrics", label: "held-out" },
  test: { field: "test_metrics", label: "test" },
  training: { field: "training_metrics", label: "training" },
});

/** Return a metric's values by round. @param {Curve} curve @param {string} name @param {Split} [split] */
export function metricColumn(curve, name, split = "held_out") {
  const values = curve[SPLITS[split].field]?.[name];
  return Array.isArray(values) ? values : [];
}

/** Return the splits on which a metric has values. @param {Curve[]} curves @param {string} name */
export const splitsOf = (curves, name) => /** @type {Split[]} */ (Object.keys(SPLITS)).filter((split) => curves.some((curve) => metricColumn(curve, name, split).some((value) => value !== null)));

/** Return the metric of an objective such as `max:dice`. @param {string | null | undefined} objective */
export const objectiveMetric = (objective) => objective?.slice("max:".length) ?? "";

/** Return the names of the metrics that have values, the objective's first. @param {Curve[]} curves */
export function metricNames(curves) {
  const names = [...curves.map(({ objective }) => objectiveMetric(objective)), "accuracy", "loss", ...curves.flatMap((curve) => Object.keys({ ...curve.metrics, ...curve.test_metrics, ...curve.training_metrics }))];
  return [...new Set(names)].filter((name) => splitsOf(curves, name).length > 0);
}

/** Return the metric to plot by default. @param {Curve[]} curves */
export const defaultMetric = (curves) => metricNames(curves)[0] ?? "accuracy";

/**
 * Return round tick values that cover the range from `low` to `high` in about `steps` steps.
 * @param {number} low @param {number} high @param {number} steps @param {number} [minStep] the minimum step size
 */
export function ticks(low, high, steps, minStep = 0) {
  const rough = Math.max(minStep, (high - low || Math.abs(high) / 10 || 1) / steps);
  const power = 10 ** Math.floor(Math.log10(rough));
  const step = power * ([1, 2, 5].find((factor) => factor * power >= rough * 0.999) ?? 10);
  const last = Math.ceil(high / step - 1e-9);
  const first = Math.min(Math.floor(low / step + 1e-9), last > 0 || low < 0 ? last - 1 : 0);
  return Array.from({ length: Math.max(2, last - first + 1) }, (_, n) => (first + n) * step);
}

/**
 * Return an SVG path through the points that have a value.
 * @param {number[]} xs @param {(number | null)[]} ys
 * @param {number[]} breaks indexes of points that are not connected to the previous one
 * @param {(x: number, y: number) => string} at
 */
export function linePath(xs, ys, breaks, at) {
  let isUp = true;
  return xs.map((x, n) => {
    isUp ||= breaks.includes(n);
    const y = ys[n];
    if (typeof y !== "number") return "";
    const segment = isUp ? `M${at(x, y)}h0` : `L${at(x, y)}`;
    isUp = false;
    return segment;
  }).join("");
}

/** The number of standard errors at which the service considers two accuracies significantly different. */
const SIGNIFICANT_ERRORS = 2 * Math.SQRT2;

/**
 * Check whether the curves' best accuracies are within the sampling error of their held-out data.
 * @param {Curve[]} curves
 * @returns {number | null} the sample count if so; null if they differ significantly or it is unknown
 */
export function insignificantSampleCount(curves) {
  const bests = curves.map((curve) => Math.max(...metricColumn(curve, "accuracy").filter((value) => value !== null)));
  const samples = Math.min(...curves.map((curve) => curve.samples.findLast((count) => count !== null) ?? 0));
  const [high, low] = [Math.max(...bests), Math.min(...bests)];
  const pooledAccuracy = (((high + low) / 2) * samples + 1) / (samples + 2);
  return curves.length > 1 && samples > 0 && high - low < SIGNIFICANT_ERRORS * Math.sqrt((pooledAccuracy * (1 - pooledAccuracy)) / samples) ? samples : null;
}
