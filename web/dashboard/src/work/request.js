// Makes a task, or a schedule, of what the form says; and says a schedule's times in words.

/**
 * @typedef {object} Job
 * @property {string} image
 * @property {string} where empty: any device; EVERY; a label, as name=value; or a device's name
 * @property {"once" | "clock" | "always"} when
 * @property {string} days a key of DAYS; HOURLY; or OWN
 * @property {string} time such as 06:00
 * @property {string} cron if the days are OWN
 * @property {string} name
 * @property {string} args
 * @property {string} mounts
 * @property {string} input
 * @property {string} topic
 */

/** No device has this name: ids have no blanks. */
export const EVERY = "every device";
export const HOURLY = "hourly", OWN = "own";
/** The last field of a cron expression, in words. @type {[string, string][]} */
export const DAYS = [
  ["*", "Every day"], ["1-5", "Monday to Friday"],
  ...["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"].map((day, n) => /** @type {[string, string]} */ ([String((n + 1) % 7), `Every ${day}`])),
];

/** Words as a shell would part them, with quotes for those that have spaces. @param {string} text */
const words = (text) => [...text.matchAll(/"([^"]*)"|'([^']*)'|(\S+)/g)].map(([, a, b, c]) => a ?? b ?? c);

/** @param {string} where */
function placeOf(where) {
  const [, name, value] = /^(.*?)=(.*)$/s.exec(where) ?? [];
  if (name) return { proplets: "all", selector: { [name]: value } };
  return where === EVERY ? { proplets: "all" } : where && { proplet: where };
}

/** @param {Job} job */
export const requestOf = ({ image, where, when, name, args, mounts, input, topic }) => ({
  image: image.trim(),
  args: words(args),
  mounts: words(mounts),
  ...placeOf(where),
  ...(when === "always" && { restart: "always", ...(name && { task_id: name }) }),
  ...(input && { inputs: [{ name: "text", text: input }] }),
  // The file of /out that has the name of the topic's last part, or else what the program prints.
  ...(topic && { outputs: [{ file: topic.split("/").pop() || "output", topic }] }),
});

/** @param {Pick<Job, "days" | "time" | "cron">} job */
export function cronOf({ days, time, cron }) {
  const [hour, minute] = time.split(":").map(Number);
  return days === OWN ? cron.trim() : days === HOURLY ? "0 * * * *" : `${minute} ${hour} * * ${days}`;
}

/** When a schedule runs, in words where there are simple ones. @param {string} cron */
export function cronText(cron) {
  if (cron === "0 * * * *") return "Every hour";
  const [, minute, hour, days] = /^(\d+) (\d+) \* \* (\S+)$/.exec(cron) ?? [];
  const said = DAYS.find(([each]) => each === days)?.[1];
  return said ? `${said} at ${hour.padStart(2, "0")}:${minute.padStart(2, "0")}` : `By the cron expression ${cron.replaceAll(" ", "\u00a0")}`;
}
