// UI text derived from the app's state. Pure functions, with no clock or DOM access.

import { formatSize } from "./number_format.js";

/** @import { Job, Progress, Reading, Verdict } from "../types.js" */

/**
 * @typedef {"loading" | "unsupported" | "elsewhere" | "uninvited" | "invited" | "ready" | "paused" |
 *   "connecting" | "away" | "waiting" | "standby" | "fetching" | "working" | "sending" | "sent" |
 *   "failed" | "resting" | "removed"} Phase
 *
 * @typedef {object} AppStatus
 * @property {"loading" | "unsupported" | "elsewhere" | null} obstacle
 * @property {boolean} isPaired
 * @property {boolean} isInvited
 * @property {boolean} isRemoved
 * @property {"left" | "deleted" | null} left set after unenrolling; "deleted" once storage is wiped
 * @property {boolean} isAwake
 * @property {boolean} wasAwake
 * @property {"off" | "connecting" | "away" | "online"} link
 * @property {Job | null} job
 * @property {boolean} isFetching
 * @property {number} [bytesLeft] the size of the task's remaining downloads
 * @property {boolean} [lacksData]
 * @property {boolean} [hasSamples] whether any of the owner's samples are stored
 * @property {boolean} [hasEarlierSamples] whether the selected samples are from an earlier enrollment, and await an answer
 * @property {string | null} [tableMismatch] why experiments leave the selected table out, as a clause
 * @property {boolean} [hasEnded] whether training has ended; only set while the phone is idle
 * @property {string | null} pause the pause reason in the current order
 * @property {Verdict} verdict the readiness to display, from the bridge or the local policy
 * @property {Progress | null} progress
 */

export const TAKEN_OVER = "Roost is now running in another tab or window.";
export const LEFT_OFFLINE = "All local data was deleted. Roost could not be reached, so this page tells it when the network returns. Keep the page open, or open it again later.";
export const WIPE_FAILED = "This device is no longer enrolled, but the browser did not delete its stored data. Delete this website’s data in the browser’s settings.";

/** Return the state of a page that has never been used. @returns {AppStatus} */
export const initialStatus = () => ({
  obstacle: null,
  isPaired: false,
  isInvited: false,
  isRemoved: false,
  left: null,
  isAwake: false,
  wasAwake: false,
  link: "off",
  job: null,
  isFetching: false,
  pause: null,
  verdict: { readiness: "standby", why: "not_charging", low: false },
  progress: null,
});

/** @param {AppStatus} state @returns {Phase} */
export function phaseOf(state) {
  if (state.obstacle !== null) return state.obstacle;
  if (!state.isPaired) {
    if (state.isInvited) return "invited";
    return state.isRemoved ? "removed" : "uninvited";
  }
  if (!state.isAwake) return state.wasAwake ? "paused" : "ready";
  return state.job === null ? idlePhase(state) : jobPhase(state, state.job);
}

/** @param {AppStatus} now @returns {Phase} */
function idlePhase({ link, verdict, pause }) {
  if (link !== "online") return link === "away" ? "away" : "connecting";
  return verdict.readiness === "paused" || verdict.readiness === "standby" || pause !== null ? "standby" : "waiting";
}

/** @param {AppStatus} state @param {Job} job @returns {Phase} */
function jobPhase(state, job) {
  if (job.stage === "working") return state.isFetching ? "fetching" : "working";
  if (job.stage === "uploading") return "sending";
  if (job.stage === "ended") return job.report?.reason ? "failed" : "sent";
  if (holdReason(state) !== null) return "resting";
  return state.link === "away" ? "away" : "connecting";
}

/** @param {AppStatus} now */
function holdReason({ pause, verdict }) {
  return verdict.readiness === "paused" ? verdict.why : pause;
}

/** @type {Record<string, string>} */
const HOLD_TEXTS = {
  heat: "The device is too warm. Tasks resume when it has cooled down.",
  low_power: "Low Power Mode is on. Tasks resume when it is turned off.",
  low_battery: "The battery is low. Tasks resume at 25%.",
};

/** @type {Record<string, string>} */
const FAILURES = {
  exit_code: "The program exited with an error",
  trap: "The program crashed",
  time_limit: "The task timed out",
  memory_limit: "The task exceeded its memory limit",
  stdout_limit: "The task exceeded its log output limit",
  output_limit: "The task exceeded its file output limit",
  output_too_large: "The result exceeds Roost’s upload limit",
  output_missing: "The task produced no result",
  image_unavailable: "The program could not be downloaded",
  image_refused: "The program cannot run in this browser",
  input_unavailable: "The model could not be downloaded",
  mount_unknown: "This device has no suitable data",
  output_refused: "The result is not valid for secure aggregation",
  data_refused: "The task failed a privacy check for secure aggregation",
  needs_consent: "The task did not run, because it needs your permission",
  consent_withdrawn: "The task was refused, because you do not allow it",
};

/**
 * Return a guest's progress from 0 to 1, or null if it is not reported.
 * @param {Progress | null} progress
 */
export function progressFraction(progress) {
  const withinEpoch = (progress?.epoch - 1 + progress?.batch / progress?.batches) / progress?.epochs;
  if (Number.isFinite(withinEpoch)) return Math.max(0, Math.min(1, withinEpoch));
  for (const [done, all] of [["epoch", "epochs"], ["step", "of"], ["step", "steps"], ["sample", "samples"]]) {
    const [part, whole] = [progress?.[done], progress?.[all]];
    if (typeof part === "number" && typeof whole === "number" && whole > 0) {
      return Math.max(0, Math.min(1, part / whole));
    }
  }
  return null;
}

/** @param {Progress | null} progress */
export function progressText(progress) {
  const parts = [];
  if (typeof progress?.epoch === "number") parts.push(`Epoch ${progress.epoch} of ${progress.epochs ?? "?"}`);
  else if (typeof progress?.step === "number") parts.push(`Step ${progress.step}`);
  else if (typeof progress?.sample === "number") parts.push(`Analyzing sample ${progress.sample} of ${progress.samples ?? "?"}`);
  if (typeof progress?.batch === "number") parts.push(`batch ${progress.batch} of ${progress.batches ?? "?"}`);
  return parts.join(" · ");
}

const IDLE_PHASES = ["ready", "waiting", "standby"];

/** Check whether the phone would wait in vain, because of its table (PHONE-098). @param {Phase} phase @param {AppStatus} state */
export const isLeftOut = (phase, { tableMismatch, hasEnded }) => Boolean(tableMismatch) && !hasEnded && IDLE_PHASES.includes(phase);

/**
 * Return the text that replaces an idle phase's own, or null.
 * @param {Phase} phase
 * @param {AppStatus} state
 * @param {string} device
 * @returns {[headline: string, detail: string] | null}
 */
function idleStatus(phase, state, device) {
  if (!IDLE_PHASES.includes(phase)) return null;
  if (state.hasEarlierSamples) return ["Waiting for your permission", "Decide below whether your earlier samples may be used."];
  if (isLeftOut(phase, state)) return ["Cannot take part", `This ${device} is left out because ${state.tableMismatch}. Correct the file, and choose it again below.`];
  if (!state.hasEnded) return null;
  const next = { ready: "tap Start", standby: "keep it open and connect the charger" }[/** @type {string} */ (phase)] ?? "keep it open";
  return ["Training has ended", `Thank you. You can close this page. To take part in later training, ${next}.`];
}

/**
 * Return the headline and detail text for a phase.
 * @param {Phase} phase
 * @param {AppStatus} state
 * @param {string} device the device name: iPhone, iPad or phone
 * @returns {[headline: string, detail: string]}
 */
export function statusOf(phase, state, device) {
  const title = state.job === null ? "" : taskTitle(state.job.task);
  const offlineNote = state.link === "online" ? "" : " Continuing offline.";
  /** @type {Record<Phase, [string, string]>} */
  const texts = {
    loading: ["Loading", ""],
    unsupported: [
      "Browser not supported",
      "WebAssembly or storage is unavailable. Lockdown Mode and private tabs can disable them.",
    ],
    elsewhere: ["Open in another tab", "Roost runs in one tab at a time. This tab takes over when the other one closes."],
    uninvited: uninvitedStatus(state, device),
    invited: ["You are invited", `This ${device} can help train a shared model. It trains here and sends the result.`],
    ready: ["Ready", "Tap Start and keep this page open, with the screen on."],
    paused: ["Paused", "Nothing is running or being sent. Tap Start to resume."],
    connecting: ["Connecting", "Looking for Roost on your network."],
    away: ["Cannot reach Roost", "Retrying. Finished results are saved and sent later."],
    waiting: ["Waiting for a round", state.lacksData ? "Add your data below to take part." : "Keep this page open."],
    standby: standbyStatus(state, device),
    fetching: ["Preparing", preparingText(title, state)],
    working: ["Training", `${progressText(state.progress) || `Working on ${title}`}${offlineNote ? `.${offlineNote}` : ""}`],
    sending: ["Sending the update", offlineNote ? "Saved on this device until Roost is reachable." : `For ${title}.`],
    sent: ["Sent", state.job?.task.sum ? "Thank you. Keep this page open: Roost may need it to unmask the sum." : `Thank you. ${title} has received your update.`],
    failed: ["Task failed", `${failureText(failureCode(state.job?.report))}. ${failureDetail(state.job?.report)}`],
    resting: ["On hold", HOLD_TEXTS[holdReason(state) ?? ""] ?? "Roost paused this task. It resumes automatically."],
    removed: ["No longer enrolled", `This ${device} was removed, or its invitation was revoked.${state.hasSamples ? " Your samples are still stored here. You can export or delete them below." : ""}`],
  };
  return idleStatus(phase, state, device) ?? texts[phase];
}

/** Name a task by its model, or else by its round or id. @param {Job["task"]} task */
function taskTitle({ env, task_id }) {
  const model = /([^/]+)_v\d+$/.exec(env.MODEL_URI ?? "")?.[1];
  return model === undefined ? (env.ROUND_ID ?? task_id) : `“${model}”`;
}

/** @param {AppStatus} now @param {string} device @returns {[string, string]} */
function uninvitedStatus({ left }, device) {
  if (left !== null) return ["You have left", `${left === "deleted" ? "All local data was deleted. " : ""}Thank you. To rejoin, you need a new invitation.`];
  return ["No invitation", `Scan the QR code from “roost device phone invite”, or paste its link here. If this ${device} was enrolled and you did not leave, the browser has deleted its credentials.`];
}

/** @param {string} title @param {AppStatus} state */
function preparingText(title, { bytesLeft, link }) {
  if (!bytesLeft) return `Loading the model and the data for ${title}.`;
  return `Downloading the model for ${title}: ${formatSize(bytesLeft)} left.${link === "online" ? "" : " The download resumes when Roost is reachable."}`;
}

/** @param {AppStatus} state @param {string} device @returns {[string, string]} */
function standbyStatus(state, device) {
  const why = holdReason(state);
  if (why !== null) return ["On hold", HOLD_TEXTS[why] ?? "Roost paused tasks on this device."];
  if (state.verdict.why === "metered") return ["Waiting for Wi-Fi", `Tasks start when your ${device} is neither on mobile data nor saving data, or when you allow mobile data.`];
  return ["Waiting for power", `Tasks start when your ${device} is charging or reports more than 50% battery.`];
}

/** Return the guest's error, or why the phone's data does not fit the task. @param {Job["report"] | undefined} report */
export function failureDetail(report) {
  if (report?.reason !== "mount_unknown" || !report.message) return report?.stderr_tail ?? "";
  return `${report.message[0].toUpperCase()}${report.message.slice(1)}.`;
}

/** Return the most specific code of a failure, or null for a success. @param {Job["report"] | undefined} report @returns {string | null} */
export const failureCode = (report) => report?.message_code ?? report?.reason ?? null;

/** @param {string | null | undefined} reason */
export const failureText = (reason) => FAILURES[reason ?? ""] ?? "Something went wrong";

const REPLY_GRACE_S = 5;
/** Readiness reasons that imply the charger is not connected. */
const UNPLUGGED = new Set(["good_battery", "not_charging"]);
const NO_BATTERY_API =
  "This browser cannot read the battery state. Turn this on while the charger is connected. It turns off when you leave this page.";
const SWITCH_OVERRIDDEN =
  "A newer reading shows that the charger is not connected. If it is, turn this off and on again.";
/** Readings that only the bridge has, for example from Shortcuts. @type {Record<string, string>} */
const BRIDGE_READINGS = {
  charging: "Last reading: the charger is connected. Tasks can start.",
  charging_at_night: "Last reading: the charger is connected. Tasks can start.",
  good_battery: "Last reading: the battery is at more than 50%. Tasks can start.",
  low_battery: "Last reading: the battery is low. Tasks resume at 25%.",
  low_power: "Last reading: Low Power Mode is on. Tasks resume when it is turned off.",
  heat: "Last reading: the device is too warm. Tasks resume when it has cooled down.",
};

/**
 * Describe the power state and whether tasks can start.
 * @param {Reading} reading
 * @param {Verdict} verdict
 */
export function powerText(reading, { readiness, why }) {
  const known = [];
  if (reading.battery !== undefined) known.push(`Battery ${Math.round(reading.battery)}%`);
  if (reading.on_power !== undefined) known.push(reading.on_power ? "charging" : "not charging");
  const facts = known.join(", ").replace(/^./, (sign) => sign.toUpperCase());
  if (facts === "") return BRIDGE_READINGS[why] ?? NO_BATTERY_API;
  if (reading.on_power && UNPLUGGED.has(why)) {
    const also = why === "good_battery" ? ` ${BRIDGE_READINGS[why]}` : "";
    return (reading.said_s ?? 0) < REPLY_GRACE_S ? `${facts}. Notifying Roost.` : SWITCH_OVERRIDDEN + also;
  }
  if (reading.battery === undefined && why.endsWith("_battery")) return `${facts}. ${BRIDGE_READINGS[why]}`;
  if (readiness === "paused") return `${facts}. ${HOLD_TEXTS[why] ?? ""}`;
  return readiness === "standby" ? `${facts}. No new tasks will start.` : `${facts}. Tasks can start.`;
}

/**
 * @param {"on" | "off" | "absent"} wake
 * @param {boolean} isSecure
 * @param {boolean} isAwake
 * @param {boolean} isInstalled
 * @param {boolean} isAndroid
 */
export function screenText(wake, isSecure, isAwake, isInstalled = false, isAndroid = false) {
  if (wake === "on") return "The screen stays on while Roost is running.";
  if (wake === "off" && !isAwake) return "Tapping Start also keeps the screen on, if the browser allows it.";
  if (wake === "off") return "The screen may turn off, which stops tasks. Tap anywhere to try keeping it on again.";
  const app = isInstalled && !isAndroid ? "On iOS before 18.4, a Home Screen app" : "This browser";
  const why = isSecure ? app : "Without HTTPS, this page";
  const setting = isAndroid ? "choose the longest screen timeout in Settings › Display" : "set Auto-Lock to Never in Settings › Display & Brightness";
  return `${why} cannot keep the screen on. While Roost is running, ${setting}.`;
}

/** Explain who can read the data sent. @param {boolean} isSecure whether the page uses HTTPS */
export function readersText(isSecure) {
  return isSecure
    ? "The person who invited you can read what is sent, except values masked for secure aggregation, although that person can still isolate your values by adding devices or by repeating a sum without you."
    : "The person who invited you, and anyone on this network, can read what is sent: secure aggregation, which masks your values, requires HTTPS.";
}
