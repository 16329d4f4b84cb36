// Pure functions that describe a round's stragglers and rejected updates. They use neither the clock nor the DOM.

import { capitalize, formatDuration, metricsText, pluralize } from "../format.js";

/** @import { Failure, Lane, Timeline } from "../types.js" */

/** A device is a straggler only if it takes more than this many times as long as the fastest. */
const STRAGGLER_FACTOR = 1.25;

/** Describe the model's evaluation on one device. Empty if the round did not evaluate it. @param {Lane} lane */
export function evaluationText({ evaluation = {} }) {
  const text = metricsText(evaluation);
  return text && `Evaluation on this device: ${text}${text.endsWith("%") ? " accuracy" : ""}`;
}

/** Explain why a device did not contribute to the model. Empty if it did, or if that is not known yet. @param {string | null} verdict */
export function verdictText(verdict) {
  if (verdict === null || verdict === "accepted") return "";
  if (verdict === "missing") return "Its update had not arrived when the round closed";
  if (verdict.startsWith("missing: ")) return capitalize(verdict.slice("missing: ".length).replaceAll(" is ", " was "));
  return capitalize(verdict.replace(/^(masked|exit_code): /, "").replace(/^[a-z]+(_[a-z]+)+/, (name) => name.replaceAll("_", " ")));
}

/** Describe the staleness of an accepted update. Empty if it was trained for this round. @param {Lane} lane */
export const stalenessText = ({ rounds_late: late = 0 }) => (late > 0 ? `${pluralize(late, "round")} late, so it is down-weighted` : "");

/**
 * Return when a device finished its part of a round, or null if it has not.
 * @param {Lane} lane
 */
export const doneAt = ({ bars }) => bars.find(({ state }) => state === "sent" || state === "refused" || state === "late")?.from ?? null;

/**
 * Return the seconds that a device took for its update, which it may have started in an earlier round.
 * Infinity if it has not finished.
 * @param {Lane} lane @param {number} from the round's start time
 */
export const timeTaken = (lane, from) => (doneAt(lane) ?? Infinity) - (lane.rounds_late ? lane.bars[0]?.from ?? from : from);

/** Return a round's devices, slowest first. @param {Timeline} timeline */
export function bySlowness(timeline) {
  const from = startTime(timeline);
  const compare = (/** @type {number} */ a, /** @type {number} */ b) => (a === b ? 0 : b - a);
  return [...timeline.devices].sort((a, b) => compare(timeTaken(a, from), timeTaken(b, from)) || a.proplet.localeCompare(b.proplet));
}

/** Return a round's start time or, if that is unknown, the time when its first device started. @param {Timeline} timeline */
export const startTime = ({ from, devices }) => from || Math.min(...devices.flatMap(({ bars }) => bars.map((bar) => bar.from)), Infinity);

/**
 * Describe a round's slowest device, or the devices that it is waiting for.
 * @param {Timeline} timeline @param {Failure[]} [failures] the failures that the coordinator recorded
 * @returns {{ slowest: string | null, headline: string, detail: string }}
 */
export function stragglerSummary(timeline, failures = []) {
  const from = startTime(timeline);
  const lanes = bySlowness(timeline);
  const done = lanes.filter((lane) => doneAt(lane) !== null);
  const pending = lanes.filter((lane) => doneAt(lane) === null);
  if (failures.length > 0 && timeline.to !== null) return failureSummary(failures);
  if (lanes.length === 0) return { slowest: null, headline: "No device has started", detail: "" };
  const took = (/** @type {Lane} */ lane) => formatDuration(timeTaken(lane, from));
  if (timeline.to === null && pending.length > 0) {
    const names = pending.slice(0, 3).map(({ proplet }) => proplet).join(", ");
    return { slowest: null, headline: `Waiting for ${pending.length > 3 ? pluralize(pending.length, "device") : names}`, detail: `${done.length} of ${pluralize(lanes.length, "device")} responded so far.` };
  }
  const fastest = done.filter((lane) => hasState(lane, "sent")).at(-1);
  const fastestText = fastest ? ` ${fastest.proplet} was the fastest: ${took(fastest)}.` : "";
  if (failures.length > 0) return failureSummary(failures);
  if (done.some((lane) => hasState(lane, "refused"))) return { slowest: null, headline: "Not every device contributed", detail: fastestText.trim() };
  return timingSummary(timeline, { done, pending, fastest, fastestText });
}

/** @param {Lane} lane @param {string} wanted */
const hasState = ({ bars }, wanted) => bars.some(({ state }) => state === wanted);

/** @param {Failure[]} failures */
const failureSummary = ([{ headline }, ...others]) => ({ slowest: null, headline, detail: others.length > 0 ? "Other devices also failed." : "" });

/** Describe a round without failures. @param {Timeline} timeline @param {{ done: Lane[], pending: Lane[], fastest?: Lane, fastestText: string }} lanes */
function timingSummary(timeline, { done, pending, fastest, fastestText }) {
  const from = startTime(timeline);
  const took = (/** @type {Lane} */ lane) => formatDuration(timeTaken(lane, from));
  if (pending.length > 0) {
    const [{ proplet }] = pending;
    const others = pending.length > 1 ? ` Nor did ${pluralize(pending.length - 1, "other device")}.` : "";
    return { slowest: proplet, headline: `${proplet} did not respond in time`, detail: `${others}${fastestText}`.trim() };
  }
  if (done.length === 1) return { slowest: null, headline: `${done[0].proplet} took ${took(done[0])}`, detail: "It was the only device." };
  if (!fastest) return { slowest: null, headline: "No device responded in time", detail: "" };
  const isLate = hasState(done[0], "late");
  if (!isLate && timeTaken(done[0], from) <= STRAGGLER_FACTOR * timeTaken(fastest, from)) return { slowest: null, headline: "No stragglers", detail: `The last device finished after ${took(done[0])}.` };
  const missed = isLate ? `The round closed without its update, after ${formatDuration((timeline.to ?? from) - from)}` : `It took ${took(done[0])}`;
  const isOffline = done[0].verdict?.startsWith("missing: it is offline");
  return { slowest: done[0].proplet, headline: `${done[0].proplet} ${isOffline ? "went offline" : "was the slowest"}`, detail: `${missed}. The fastest, ${fastest.proplet}, took ${took(fastest)}.` };
}
