// What the page says, from what is so: no clock, no document.

/** @import { Program, Schedule } from "./types.js" */

const MINUTE = 60, HOUR = 3600, DAY = 86_400;

/** @param {number} count @param {string} thing */
export const several = (count, thing) => `${count.toLocaleString("en")} ${thing}${count === 1 ? "" : "s"}`;

/** A share of one, such as an accuracy; never more than it is, as the service says it. @param {number} share */
export const percent = (share) => `${(Math.floor(share * 1000 + 1e-9) / 10).toFixed(1)}%`;

/** @param {number} value a loss, or another number of any size */
export function number(value) {
  const size = Math.abs(value);
  if (size >= 100) return Math.round(value).toLocaleString("en");
  return value !== 0 && size < 0.001 ? value.toExponential(1) : String(Number(value.toPrecision(3)));
}

const FINEST = 12;

/**
 * Labels of an axis, with as many decimals as its steps need: no two are the same.
 * @param {number[]} values @param {"accuracy" | "loss"} measure
 */
export function scale(values, measure) {
  const shown = measure === "accuracy" ? values.map((value) => value * 100) : values;
  const step = Math.min(1, ...shown.slice(1).map((value, n) => Math.abs(value - shown[n])));
  const isExact = (/** @type {number} */ decimals) => shown.every((value) => Math.abs(value - Number(value.toFixed(decimals))) < step / 100);
  let decimals = 0;
  while (decimals < FINEST && !isExact(decimals)) decimals += 1;
  return shown.map((value) => `${value.toLocaleString("en", { minimumFractionDigits: decimals, maximumFractionDigits: decimals })}${measure === "accuracy" ? "%" : ""}`);
}

/** @param {number} length in seconds */
export function lasting(length) {
  if (length < 0.995) return `${Math.max(0, length).toFixed(2)} s`;
  if (length < 9.95) return `${length.toFixed(1)} s`;
  if (length < 1.5 * MINUTE) return `${Math.round(length)} s`;
  if (length < HOUR) return `${Math.round(length / MINUTE)} min`;
  if (length < 2 * DAY) return `${Math.round(length / HOUR)} h`;
  return `${Math.round(length / DAY)} days`;
}

/** @param {number} at @param {number} now both in Unix seconds */
export const ago = (at, now) => (now - at < 5 ? "just now" : `${lasting(Math.max(10, now - at))} ago`);

/** A time of day, with its date unless that is today. @param {number} at @param {number} now both in Unix seconds */
export function clockTime(at, now) {
  const [then, today] = [at, now].map((each) => new Date(each * 1000));
  const day = then.toDateString() === today.toDateString() ? {} : /** @type {const} */ ({ day: "numeric", month: "short" });
  return then.toLocaleString("en-GB", { ...day, hour: "2-digit", minute: "2-digit" });
}

/** What privacy has cost, rounded up: a smaller number would promise too much. @param {number} epsilon */
export const epsilonText = (epsilon) => `ε ${Math.ceil(epsilon * 100 - 1e-9) / 100}`;

/** How good a model is; empty: nobody measured it. @param {{ accuracy?: number | null, loss?: number | null } | null} measured */
export function qualityText(measured) {
  if (typeof measured?.accuracy === "number") return percent(measured.accuracy);
  return typeof measured?.loss === "number" ? `loss ${number(measured.loss)}` : "";
}

/** @param {number} size in bytes */
export function bytes(size) {
  const units = ["bytes", "KB", "MB", "GB"];
  const power = Math.min(units.length - 1, Math.floor(Math.log10(Math.max(1, size)) / 3));
  const scaled = size / 1000 ** power;
  return `${power === 0 || scaled >= 99.5 ? Math.round(scaled) : scaled.toPrecision(2)} ${units[power]}`;
}

/** Where a task runs; null: nowhere yet. @param {{ proplet: string | null, devices: number | null }} task */
export const place = ({ proplet, devices }) => proplet ?? (devices === null ? null : several(devices, "device"));

const FEW = 3;

/**
 * Where each run of a schedule is; empty: nobody said.
 * @param {Pick<Schedule, "proplet" | "proplets" | "selector">} schedule
 */
export function whereText({ proplet, proplets, selector }) {
  if (proplet !== null) return `on ${proplet}`;
  if (Array.isArray(proplets)) return `on ${proplets.length > FEW ? several(proplets.length, "device") : proplets.join(", ")}`;
  if (proplets === null && selector === null) return "";
  const labels = Object.entries(selector ?? {}).map(([name, value]) => `${name}=${value}`).join(", ");
  const which = typeof proplets === "number" ? several(proplets, "device") : proplets === null ? "any device" : "every device";
  return [`on ${which}`, labels && `with ${labels}`, proplets === "online" && "that is online"].filter(Boolean).join(" ");
}

/**
 * What is said where nothing needs attention. A device that is off may be meant to be: it is counted.
 * @param {{ proplets_online: number, proplets: number }} counts
 */
export function wellText({ proplets_online: online, proplets }) {
  if (online === proplets) return "All is well.";
  return `${several(proplets - online, "device")} ${proplets - online === 1 ? "is" : "are"} offline.`;
}

/** What a program is called; without a name, the first digits of its digest. @param {string} image @param {Program[]} [programs] */
export const imageName = (image, programs = []) =>
  programs.find((each) => each.image === image)?.name ?? image.replace(/([0-9a-f]{8})[0-9a-f]{56}/g, "$1…");

/** @param {string} word */
export const capital = (word) => word.charAt(0).toUpperCase() + word.slice(1);

/** Its number, if an experiment started it; else its name. @param {string} id */
export function roundName(id) {
  const [, experiment, digits, measures] = /^(.*):0*(\d+)(\.\w+)?$/.exec(id) ?? [];
  if (!experiment) return `round ${id}`;
  return `${measures ? "measuring " : ""}round ${digits} of ${experiment}`;
}

/** An id that `roost task run` made: it tells nobody anything. */
const MADE = /^t-\d{4}-\d{6}-[0-9a-f]{4}$/;
/** That of a task which asks a device what its table holds. */
const SURVEY = /^table-\d{4}-\d{6}-[0-9a-f]{4}-\d+$/;

/**
 * What a task is for, if a round or a schedule launched it; else its name, or that of its program.
 * @param {{ task_id: string, image?: string | null }} task @param {Program[]} [programs]
 */
export function taskName({ task_id: id, image }, programs = []) {
  if (image && MADE.test(id)) return imageName(image, programs);
  if (SURVEY.test(id)) return "Describe a table’s columns, for a new model";
  const [, schedule, ...time] = /^([^:]+):(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)Z$/.exec(id) ?? [];
  if (schedule) return `${schedule}, ${time.slice(0, 3).join("-")} ${time.slice(3).join(":")} UTC`;
  const [, round] = /^(.*:\d+(?:\.\w+)?):[^:]+$/.exec(id) ?? [];
  return round ? capital(roundName(round)) : id;
}

/** The model and the number of a version; none if the topic is no version's. @param {string | null} topic */
export const versionOf = (topic) => /([^/]+)_v(\d+)$/.exec(topic ?? "")?.slice(1) ?? [];

/** The name of a model's version, of its topic. @param {string | null} topic */
export function versionName(topic) {
  const [name, version] = versionOf(topic);
  return name ? `${name} v${version}` : (topic ?? "");
}
