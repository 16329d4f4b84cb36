// Pure functions that format values for display. They use neither the clock nor the DOM.

/** @import { Program, Schedule } from "./types.js" */

const MINUTE = 60, HOUR = 3600, DAY = 86_400;
const MAX_NAMES_SHOWN = 3;
/** Numbers from this size on are written with an exponent. */
const HUGE = 1e9;

/** @param {number} count @param {string} noun */
export const pluralize = (count, noun) => `${count.toLocaleString("en")} ${noun}${count === 1 ? "" : "s"}`;

/** Format a fraction as a percentage, rounding down as the service does. @param {number} share */
export const formatPercent = (share) => `${(Math.floor(share * 1000 + 1e-9) / 10).toFixed(1)}%`;

/** @param {number} value a loss, or any other value @param {number} [digits] */
export function formatNumber(value, digits = 3) {
  const size = Math.abs(value);
  if (size >= HUGE) return value.toExponential(2);
  if (size >= 10 ** (digits - 1)) return Math.round(value).toLocaleString("en");
  return value !== 0 && size < 0.001 ? value.toExponential(digits - 2) : String(Number(value.toPrecision(digits)));
}

const MAX_DECIMALS = 12;

/**
 * Format axis tick labels, with enough decimals to make them all distinct.
 * @param {number[]} values @param {string} metric
 */
export function formatTicks(values, metric) {
  if (values.some((value) => Math.abs(value) >= HUGE)) return values.map((value) => (value === 0 ? "0" : Number(value.toPrecision(MAX_DECIMALS)).toExponential()));
  const shown = metric === "accuracy" && values.every((value) => value < 2) ? values.map((value) => value * 100) : values;
  const step = Math.min(1, ...shown.slice(1).map((value, n) => Math.abs(value - shown[n])));
  const isExact = (/** @type {number} */ decimals) => shown.every((value) => Math.abs(value - Number(value.toFixed(decimals))) < step / 100);
  let decimals = 0;
  while (decimals < MAX_DECIMALS && !isExact(decimals)) decimals += 1;
  return shown.map((value) => `${value.toLocaleString("en", { minimumFractionDigits: decimals, maximumFractionDigits: decimals })}${metric === "accuracy" ? "%" : ""}`);
}

/** @param {number} length in seconds */
export function formatDuration(length) {
  if (length < 0.995) return `${Math.max(0, length).toFixed(2)} s`;
  if (length < 9.95) return `${length.toFixed(1)} s`;
  if (length < 1.5 * MINUTE) return `${Math.round(length)} s`;
  if (length < HOUR) return `${Math.round(length / MINUTE)} min`;
  if (length < 2 * DAY) return `${Math.round(length / HOUR)} h`;
  return `${Math.round(length / DAY)} days`;
}

/** @param {number} at @param {number} now both in Unix seconds */
export const formatAgo = (at, now) => (now - at < 5 ? "just now" : `${formatDuration(Math.max(10, now - at))} ago`);

/** Format a time of day, with the date unless it is today. @param {number} at @param {number} now both in Unix seconds */
export function formatClockTime(at, now) {
  const [then, today] = [at, now].map((seconds) => new Date(seconds * 1000));
  const day = then.toDateString() === today.toDateString() ? {} : /** @type {const} */ ({ day: "numeric", month: "short" });
  return then.toLocaleString("en-GB", { ...day, hour: "2-digit", minute: "2-digit" });
}

/** Format an epsilon, rounding up so as not to overstate the privacy guarantee. @param {number} epsilon */
export const epsilonText = (epsilon) => `ε ${Math.ceil(epsilon * 100 - 1e-9) / 100}`;

/** Add the start time to a state such as "attic is offline". @param {string} text @param {string} time */
export function sinceText(text, time) {
  const perfect = text.replace(/^(\S+ )?is /, "$1has been ");
  return perfect === text ? `${text} (since ${time})` : `${perfect} since ${time}`;
}

/** @param {number | null | undefined} value @param {string} metric */
export const formatMetric = (value, metric) => (typeof value !== "number" ? "–" : metric === "accuracy" && value <= 1 ? formatPercent(value) : formatNumber(value, 4));

/** Format a model's main metric, or its first few if it has none. @param {Record<string, number>} metrics @param {string} [objective] the objective's metric */
export function metricsText(metrics, objective = "") {
  const main = [objective, "accuracy", "loss"].find((name) => Object.hasOwn(metrics, name));
  const names = main ? [main] : Object.keys(metrics).filter((name) => name !== "num_samples").slice(0, MAX_NAMES_SHOWN);
  return names.map((name) => `${name === "accuracy" ? "" : `${name} `}${formatMetric(metrics[name], name)}`).join(", ");
}

/** Format the traffic of a round or an experiment. Empty if it is unknown. @param {{ traffic: number | null, cached_traffic: number | null }} item */
export const trafficText = ({ traffic, cached_traffic: cached }) => (traffic ? `${cached ? "about " : cached === 0 ? "at most " : ""}${formatBytes(traffic - (cached ?? 0))}` : "");

/** @param {number} size in bytes */
export function formatBytes(size) {
  const units = ["bytes", "KB", "MB", "GB"];
  const power = Math.min(units.length - 1, Math.floor(Math.log10(Math.max(1, size)) / 3));
  const scaled = size / 1000 ** power;
  return `${power === 0 || scaled >= 99.5 ? Math.round(scaled) : scaled.toPrecision(2)} ${units[power]}`;
}

/** Describe where a task runs. Null if it has not been placed yet. @param {{ proplet: string | null, devices: number | null }} task */
export const placementText = ({ proplet, devices }) => proplet ?? (devices === null ? null : pluralize(devices, "device"));

/**
 * Describe where a schedule runs. Empty if the manager did not report the placement.
 * @param {Pick<Schedule, "proplet" | "proplets" | "selector">} schedule
 */
export function schedulePlacementText({ proplet, proplets, selector }) {
  if (proplet !== null) return `on ${proplet}`;
  if (Array.isArray(proplets)) return `on ${proplets.length > MAX_NAMES_SHOWN ? pluralize(proplets.length, "device") : proplets.join(", ")}`;
  if (proplets === null && selector === null) return "";
  const labels = Object.entries(selector ?? {}).map(([name, value]) => `${name}=${value}`).join(", ");
  const devices = typeof proplets === "number" ? pluralize(proplets, "device") : proplets === null ? "any device" : "every device";
  return [`on ${devices}`, labels && `with ${labels}`, proplets === "online" && "that is online"].filter(Boolean).join(" ");
}

/**
 * Summarize the fleet when there are no alerts. Offline devices may be intentional, so they are only counted.
 * @param {{ proplets_online: number, proplets: number }} counts
 */
export function fleetSummaryText({ proplets_online: online, proplets }) {
  if (online === proplets) return "No problems.";
  return `${pluralize(proplets - online, "device")} ${proplets - online === 1 ? "is" : "are"} offline.`;
}

/** Return a program's name, or its image with the digest shortened. @param {string} image @param {Program[]} [programs] */
export const imageName = (image, programs = []) =>
  programs.find((program) => program.image === image)?.name ?? image.replace(/([0-9a-f]{8})[0-9a-f]{56}/g, "$1…");

/** @param {string} word */
export const capitalize = (word) => word.charAt(0).toUpperCase() + word.slice(1);

/** Return whether a round is a step of the local baselines, which evaluates no version. @param {string} id */
export const isLocalBaseline = (id) => /:\d+\.local$/.test(id);

/** Name a round by its number and experiment, or by its id if it is standalone. @param {string} id */
export function roundName(id) {
  const [, experiment, digits, evaluationSuffix] = /^(.*):0*(\d+)(\.\w+)?$/.exec(id) ?? [];
  if (!experiment) return `round ${id}`;
  return `${isLocalBaseline(id) ? "local baseline step" : evaluationSuffix ? "evaluation round" : "round"} ${digits} of ${experiment}`;
}

/** A task id generated by `roost task run`, which means nothing to a reader. */
const GENERATED_ID = /^t-\d{4}-\d{6}-[0-9a-f]{4}$/;
/** The id of a task that collects a device's table schema. */
const SCHEMA_TASK_ID = /^table-\d{4}-\d{6}-[0-9a-f]{4}-\d+$/;

/**
 * Name a task after the round or schedule that launched it, or else by its id or program.
 * @param {{ task_id: string, image?: string | null }} task @param {Program[]} [programs]
 */
export function taskName({ task_id: id, image }, programs = []) {
  if (image && GENERATED_ID.test(id)) return imageName(image, programs);
  if (/^initial-[0-9a-f]{12}:/.test(id)) return "Create the initial model";
  if (SCHEMA_TASK_ID.test(id)) return "Collect the table schema for a new model";
  const [, schedule, ...time] = /^([^:]+):(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)Z$/.exec(id) ?? [];
  if (schedule) return `${schedule}, ${time.slice(0, 3).join("-")} ${time.slice(3).join(":")} UTC`;
  const [, round] = /^(.*:\d+(?:\.\w+)?):[^:]+$/.exec(id) ?? [];
  return round ? capitalize(roundName(round)) : id;
}

/** Extract the model name and version number from a topic. Empty if it is not a version's topic. @param {string | null} topic */
export const parseVersionTopic = (topic) => /([^/]+)_v(\d+)$/.exec(topic ?? "")?.slice(1) ?? [];

/** Format a version's topic as a name, such as `digits v3`. @param {string | null} topic */
export function versionName(topic) {
  const [name, version] = parseVersionTopic(topic);
  return name ? `${name} v${version}` : (topic ?? "");
}
