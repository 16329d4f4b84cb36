// What the page says of one round: who was slow, and whose update counted. No clock, no document.

import { capital, lasting, number, percent, several } from "../words.js";

/** @import { Lane, Timeline } from "../types.js" */

/** Who takes up to so many times as long as the quickest device is not called slow. */
const ALIKE = 1.25;

const KINDS = /** @type {const} */ ([
  { name: "accuracy", say: (/** @type {number} */ value) => `${percent(value)} right` },
  { name: "loss", say: (/** @type {number} */ value) => `a loss of ${number(value)}` },
]);

/** How good a model is for a device, if a round measured that. @param {Lane} lane */
export function findsText({ evaluation = {} }) {
  const measure = KINDS.find(({ name }) => name in evaluation);
  return measure ? `The model ${measure.name === "loss" ? "had" : "was"} ${measure.say(evaluation[measure.name])} here` : "";
}

/** Why a device has no part in the model; empty: it has, or nobody knows yet. @param {string | null} verdict */
export function verdictText(verdict) {
  if (verdict === null || verdict === "accepted") return "";
  if (verdict === "missing") return "Its update had not come when the round closed";
  return capital(verdict.replace(/^missing: /, "").replace(/^[a-z]+(_[a-z]+)+/, (name) => name.replaceAll("_", " ")));
}

/** How late an update was that counted; empty: it was trained for this round. @param {Lane} lane */
export const latenessText = ({ rounds_late: late = 0 }) => (late > 0 ? `${several(late, "round")} late, so it counts less` : "");

/**
 * When a device was done with its part of a round; null: it never was, or is not yet.
 * @param {Lane} lane
 */
export const doneAt = ({ bars }) => bars.find(({ state }) => state === "sent" || state === "refused" || state === "late")?.from ?? null;

/**
 * How long a device took for its update, which it may have begun for an earlier round; Infinity: it
 * never was done, or is not yet.
 * @param {Lane} lane @param {number} from when the round began
 */
export const timeTaken = (lane, from) => (doneAt(lane) ?? Infinity) - (lane.rounds_late ? lane.bars[0]?.from ?? from : from);

/** The devices of a round, the slowest first. @param {Timeline} timeline */
export function bySlowness(timeline) {
  const from = beginOf(timeline);
  const compare = (/** @type {number} */ a, /** @type {number} */ b) => (a === b ? 0 : b - a);
  return [...timeline.devices].sort((a, b) => compare(timeTaken(a, from), timeTaken(b, from)) || a.proplet.localeCompare(b.proplet));
}

/** When a round began; if nobody knows, when its first device did. @param {Timeline} timeline */
export const beginOf = ({ from, devices }) => from || Math.min(...devices.flatMap(({ bars }) => bars.map((bar) => bar.from)), Infinity);

/**
 * Tell which device was the slowest of a round, or is waited for.
 * @param {Timeline} timeline
 * @returns {{ slowest: string | null, headline: string, detail: string }}
 */
export function slowness(timeline) {
  const from = beginOf(timeline);
  const lanes = bySlowness(timeline);
  const done = lanes.filter((lane) => doneAt(lane) !== null);
  const silent = lanes.filter((lane) => doneAt(lane) === null);
  if (lanes.length === 0) return { slowest: null, headline: "No device has begun", detail: "" };
  const took = (/** @type {Lane} */ lane) => lasting(timeTaken(lane, from));
  if (timeline.to === null && silent.length > 0) {
    const names = silent.slice(0, 3).map(({ proplet }) => proplet).join(", ");
    return { slowest: null, headline: `Waiting for ${silent.length > 3 ? several(silent.length, "device") : names}`, detail: `${done.length} of ${several(lanes.length, "device")} answered so far.` };
  }
  const quickest = done[done.length - 1];
  const isLate = done[0]?.bars.some(({ state }) => state === "late");
  if (silent.length > 0) {
    const [{ proplet }] = silent;
    const others = silent.length > 1 ? ` Nor did ${several(silent.length - 1, "other device")}.` : "";
    return { slowest: proplet, headline: `${proplet} did not answer in time`, detail: `${others}${quickest ? ` ${quickest.proplet} was the quickest: ${took(quickest)}.` : ""}`.trim() };
  }
  if (done.length === 1) return { slowest: null, headline: `${done[0].proplet} took ${took(done[0])}`, detail: "It was the only device." };
  if (!isLate && timeTaken(done[0], from) <= ALIKE * timeTaken(quickest, from)) return { slowest: null, headline: "No device held it up", detail: `The last one was done after ${took(done[0])}.` };
  const missed = isLate ? `The round closed without its update, after ${lasting((timeline.to ?? from) - from)}` : `It took ${took(done[0])}`;
  const isGone = done[0].verdict?.startsWith("missing: it is offline");
  return { slowest: done[0].proplet, headline: `${done[0].proplet} ${isGone ? "went offline" : "was the slowest"}`, detail: `${missed}. The quickest, ${quickest.proplet}, took ${took(quickest)}.` };
}
