// What the page says, from what is so: no clock, no document.

import { percent, size } from "./numbers.js";

/** @import { CsvData } from "../data/shelf.js" */
/** @import { Job, Progress, Reading, Verdict } from "../types.js" */

/**
 * @typedef {"loading" | "unsupported" | "elsewhere" | "uninvited" | "invited" | "ready" | "paused" |
 *   "connecting" | "away" | "waiting" | "standby" | "fetching" | "working" | "sending" | "sent" |
 *   "failed" | "resting" | "removed"} Phase
 *
 * @typedef {object} Situation
 * @property {"loading" | "unsupported" | "elsewhere" | null} obstacle
 * @property {boolean} isPaired
 * @property {boolean} isInvited
 * @property {boolean} isRemoved
 * @property {"left" | "deleted" | null} left whether the person has just left, and all is deleted by now
 * @property {boolean} isAwake
 * @property {boolean} wasAwake
 * @property {"off" | "connecting" | "away" | "online"} link
 * @property {Job | null} job
 * @property {boolean} isFetching
 * @property {string | null} pause of the order
 * @property {Verdict} verdict what the person is shown: of the bridge, or of the policy on this phone
 * @property {Progress | null} progress
 */

export const TAKEN = "Roost was started in another tab or window, and works there.";
export const LEFT_SILENTLY = "All is deleted here. Roost is out of reach and was not told: it forgets this device when it is revoked there.";
export const LEFT_HERE = "Roost has forgotten this device, but the browser did not delete what this page kept: delete this website’s data in the browser’s settings.";

/** The situation of a page that nobody has used yet. @returns {Situation} */
export const nothing = () => ({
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

/** @param {Situation} now @returns {Phase} */
export function phaseOf(now) {
  if (now.obstacle !== null) return now.obstacle;
  if (!now.isPaired) {
    if (now.isInvited) return "invited";
    return now.isRemoved ? "removed" : "uninvited";
  }
  if (!now.isAwake) return now.wasAwake ? "paused" : "ready";
  return now.job === null ? idlePhase(now) : jobPhase(now, now.job);
}

/** @param {Situation} now @returns {Phase} */
function idlePhase({ link, verdict, pause }) {
  if (link !== "online") return link === "away" ? "away" : "connecting";
  return verdict.readiness === "paused" || verdict.readiness === "standby" || pause !== null ? "standby" : "waiting";
}

/** @param {Situation} now @param {Job} job @returns {Phase} */
function jobPhase(now, job) {
  if (job.stage === "working") return now.isFetching ? "fetching" : "working";
  if (job.stage === "handing in") return "sending";
  if (job.stage === "ended") return job.report?.reason ? "failed" : "sent";
  if (restReason(now) !== null) return "resting";
  return now.link === "away" ? "away" : "connecting";
}

/** @param {Situation} now */
function restReason({ pause, verdict }) {
  return verdict.readiness === "paused" ? verdict.why : pause;
}

/** @type {Record<string, string>} */
const RESTS = {
  heat: "It is warm. It goes on when it has cooled down.",
  low_power: "Low Power Mode is on. It goes on when that is off.",
  low_battery: "The battery is low. It goes on at 25%.",
};

/** @type {Record<string, string>} */
const FAILURES = {
  exit_code: "The program stopped with an error",
  trap: "The program broke",
  time_limit: "It took too long",
  memory_limit: "It needed too much memory",
  stdout_limit: "It printed too much",
  output_limit: "It wrote too much",
  output_too_large: "Its result is larger than Roost takes",
  output_missing: "It gave no result",
  image_unavailable: "The program could not be fetched",
  image_refused: "The program does not fit this browser",
  input_unavailable: "The model could not be fetched",
  mount_unknown: "The data it asks for is not here",
  output_refused: "Its result cannot be added to those of others",
  data_refused: "It would have told more than a private sum may",
};

/**
 * Return how far a guest has come, from 0 to 1, or null where it does not say.
 * @param {Progress | null} progress
 */
export function shareOf(progress) {
  for (const [done, all] of [["epoch", "epochs"], ["step", "of"], ["step", "steps"]]) {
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
  if (typeof progress?.accuracy === "number") parts.push(`${percent(progress.accuracy)} right`);
  return parts.join(" · ");
}

/**
 * Headline and detail of a phase.
 * @param {Phase} phase
 * @param {Situation} now
 * @param {string} device what to call it: iPhone, iPad, device
 * @returns {[headline: string, detail: string]}
 */
export function statusOf(phase, now, device) {
  const title = now.job?.task.env.ROUND_ID ?? now.job?.task.task_id ?? "";
  const away = now.link === "online" ? "" : " No connection; it goes on anyway.";
  /** @type {Record<Phase, [string, string]>} */
  const words = {
    loading: ["One moment", ""],
    unsupported: [
      "This browser cannot take part",
      "It lacks WebAssembly or storage. Lockdown Mode and private tabs take them away.",
    ],
    elsewhere: ["Open in another tab", "Roost works in one tab at a time. This one goes on when the other closes."],
    uninvited: strangerWords(now, device),
    invited: ["You are invited", `This ${device} can help to improve a shared model. Your data stays here.`],
    ready: ["Ready", "Tap Start and keep this page open, with the screen on."],
    paused: ["Paused", "Nothing runs and nothing is sent. Tap Start to go on."],
    connecting: ["Connecting", "Looking for Roost on your network."],
    away: ["Roost is out of reach", "Trying again. What is finished is kept and sent later."],
    waiting: ["Waiting for a round", "Nothing to do just now. Keep this page open."],
    standby: standbyWords(now, device),
    fetching: ["Getting ready", `Fetching the model for ${title}${modelSize(now.job)}.${away}`],
    working: ["Learning", `${progressText(now.progress) || `Round ${title}`}${away ? `.${away}` : ""}`],
    sending: ["Sending what was learned", away ? "It is kept here until Roost is back." : `For ${title}.`],
    sent: ["Sent", now.job?.task.sum ? "Thank you. Keep this page open: Roost may need it to open the total." : `Thank you. ${title} has what was learned here.`],
    failed: ["This one did not work", `${failureText(now.job?.report?.reason)}. ${now.job?.report?.stderr_tail ?? ""}`],
    resting: ["Resting", RESTS[restReason(now) ?? ""] ?? "Roost asked it to rest. It goes on by itself."],
    removed: ["No longer a member", `This ${device} was removed, or its invitation was revoked.`],
  };
  return words[phase];
}

/** @param {Situation} now @param {string} device @returns {[string, string]} */
function strangerWords({ left }, device) {
  if (left !== null) return ["You have left", `${left === "deleted" ? "All is deleted here. " : ""}Thank you. To come back you need a new invitation.`];
  return ["No invitation", `Scan the code that “roost phone invite” shows, or paste its link here. If this ${device} was a member and did not leave, the browser has deleted that.`];
}

/** @param {Job | null} job */
function modelSize(job) {
  const bytes = (job?.task.inputs ?? []).reduce((sum, input) => sum + input.size, 0);
  return bytes > 0 ? `: ${size(bytes)}` : "";
}

/** @param {Situation} now @param {string} device @returns {[string, string]} */
function standbyWords(now, device) {
  const why = restReason(now);
  if (why !== null) return ["Resting", RESTS[why] ?? "Roost asked it to rest."];
  return ["Waiting for power", `Work begins when your ${device} charges, or is known to have more than 50%.`];
}

/** @param {string | null | undefined} reason */
export const failureText = (reason) => FAILURES[reason ?? ""] ?? "Something went wrong";

const SHOWN = 10;
const ANSWER_S = 5;
/** Who gives these reasons does not believe that the charger is connected. */
const UNPLUGGED = new Set(["good_battery", "not_charging"]);
const BLIND =
  "This browser cannot see the battery. Turn this on while the charger is connected; it turns itself off when you leave this page.";
const OUTVOTED =
  "Roost heard after this was turned on that the charger is not connected. If it is, turn this off and on again.";
/** What Roost knows though this page does not, such as from Shortcuts. @type {Record<string, string>} */
const HEARD = {
  charging: "Roost was told that the charger is connected. Work may begin.",
  charging_at_night: "Roost was told that the charger is connected. Work may begin.",
  good_battery: "Roost was told that the battery has more than 50%. Work may begin.",
  low_battery: "Roost was told that the battery is low. Work goes on at 25%.",
  low_power: "Roost was told that Low Power Mode is on. Work goes on when that is off.",
  heat: "Roost was told that it is warm. Work goes on when it has cooled down.",
};

/**
 * What is known about power, and what follows.
 * @param {Reading} reading
 * @param {Verdict} verdict
 */
export function powerText(reading, { readiness, why }) {
  const known = [];
  if (reading.battery !== undefined) known.push(`Battery ${Math.round(reading.battery)}%`);
  if (reading.on_power !== undefined) known.push(reading.on_power ? "charging" : "not charging");
  const facts = known.join(", ").replace(/^./, (sign) => sign.toUpperCase());
  if (facts === "") return HEARD[why] ?? BLIND;
  if (reading.on_power && UNPLUGGED.has(why)) {
    const also = why === "good_battery" ? ` ${HEARD[why]}` : "";
    return (reading.said_s ?? 0) < ANSWER_S ? `${facts}. Telling Roost.` : OUTVOTED + also;
  }
  if (reading.battery === undefined && why.endsWith("_battery")) return `${facts}. ${HEARD[why]}`;
  if (readiness === "paused") return `${facts}. ${RESTS[why] ?? ""}`;
  return readiness === "standby" ? `${facts}. Nothing new begins now.` : `${facts}. Work may begin.`;
}

/**
 * @param {"on" | "off" | "absent"} wake
 * @param {boolean} isSecure
 * @param {boolean} isAwake
 * @param {boolean} isInstalled
 */
export function screenText(wake, isSecure, isAwake, isInstalled = false) {
  if (wake === "on") return "The screen stays on while Roost works.";
  if (wake === "off" && !isAwake) return "Start also keeps the screen on, where the browser allows it.";
  if (wake === "off") return "The screen may turn off, and work stops then. A tap anywhere asks again to keep it on.";
  const app = isInstalled ? "On the Home Screen iOS before 18.4" : "This browser";
  const why = isSecure ? app : "Without HTTPS a page";
  return `${why} cannot keep the screen on: set Auto-Lock to Never while Roost works, in Settings › Display & Brightness.`;
}

/** Who can read what leaves the phone. @param {boolean} isSecure private sums need that */
export function readersText(isSecure) {
  return isSecure
    ? "The person who invited you can read what leaves, except numbers for a private sum, which are masked, although that person can still isolate your numbers by adding devices or by repeating a sum without you."
    : "The person who invited you can read what leaves, and so can anybody in this network: private sums, which mask your numbers, need HTTPS.";
}

/**
 * How long what the page keeps will be there. Safari deletes what a site keeps if nobody touched it on
 * seven days of Safari's use, whatever it agreed to; apps on the Home Screen are exempt.
 * @param {"agreed" | "refused" | "absent"} persistence what the browser answered
 * @param {{ isInstalled: boolean, isPaired: boolean, device: string }} now
 */
export function keptText(persistence, { isInstalled, isPaired, device }) {
  if (!isPaired) return "";
  const isAgreed = persistence === "agreed";
  if (isInstalled || device === "phone") {
    const until = isAgreed ? "until you leave" : `as long as the ${device} has room`;
    return `Your data and your membership are kept here ${until}.`;
  }
  const room = isAgreed ? "It has agreed to keep both" : "It may also do so";
  return `Safari deletes your data and your membership if you do not tap this page for 7 days on which you use Safari. ${room} when the ${device} is short of room.`;
}

/**
 * How to have the page on the Home Screen. An invitation that was used here leads nobody in there.
 * @param {{ isInstalled: boolean, isPaired: boolean, isOldIos: boolean }} now
 */
export function homeText({ isInstalled, isPaired, isOldIos }) {
  if (isInstalled) return "";
  const screen = isOldIos ? " There the screen stays on from iOS 18.4 on." : "";
  const way = isPaired
    ? "To move there, export your data, open the link of another invitation, tap Share › Add to Home Screen, Start there, and import your data."
    : "Tap Share › Add to Home Screen now, and Start there.";
  return `To take part for longer, use Roost from the Home Screen: there it is not forgotten. ${way}${screen}`;
}

/** What came of a copy. @param {number} drawings how many were added @param {string | null} table */
export function addedText(drawings, table) {
  const parts = [];
  if (drawings > 0) parts.push(`${drawings} ${drawings === 1 ? "digit" : "digits"}`);
  if (table !== null) parts.push(`the table ${table}`);
  return parts.length > 0 ? `Imported: ${parts.join(" and ")}.` : "All of it was here already.";
}

/**
 * What a table holds, as it was understood: a misreading shows here.
 * @param {CsvData} csv
 */
export function tableText({ file, mount, samples: { y, features, columns, output }, notes = [] }) {
  if (columns === undefined || output === undefined) return `${file}: ${y.length} rows of ${features} numbers, as “${mount}”.`;
  const kinds = columns.map(({ name, kind, unit, words }) =>
    `${name} (${kind === "words" ? `${words?.length} ${words?.length === 1 ? "word" : "words"}` : (unit ?? kind)})`,
  );
  const classes = output.classes?.slice(0, SHOWN).join(", ");
  const more = (output.classes?.length ?? 0) > SHOWN ? ", …" : "";
  const goal = classes === undefined ? `the number ${output.name}` : `${output.name} (${classes}${more})`;
  return [`${file}, as “${mount}”: ${y.length} rows. Predicts ${goal} from ${kinds.join(", ")}.`, ...notes].join(" ");
}
