// Text that describes finished rounds. Pure functions, with no clock or DOM access.

import { formatSize } from "./number_format.js";
import { failureText } from "./messages.js";

/** @import { HistoryEntry } from "../types.js" */

/** @param {HistoryEntry} entry */
export function entryText(entry) {
  if (entry.outcome === "failed") return failureText(entry.reason);
  if (entry.outcome === "dropped") return "Stopped before completion";
  const fetched = entry.fetched ? ` · downloaded ${formatSize(entry.fetched)}` : "";
  if (entry.isMasked) return `Sent masked for secure aggregation${fetched}`;
  return `Sent ${formatSize(entry.bytes)}${fetched}`;
}

/** Summarize the traffic and run time of the history; empty if it has no entries. @param {HistoryEntry[]} entries */
export function costText(entries) {
  if (entries.length === 0) return "";
  const sum = (/** @type {(entry: HistoryEntry) => number} */ of) => entries.reduce((total, entry) => total + of(entry), 0);
  const seconds = sum(({ wallS }) => wallS);
  const duration = seconds < 120 ? `${Math.max(1, Math.round(seconds))} s` : `${Math.round(seconds / 60)} min`;
  const masked = entries.some(({ isMasked }) => isMasked) ? " (excluding masked updates)" : "";
  const subject = entries.length === 1 ? "The last round" : `The last ${entries.length} rounds`;
  return `${subject} downloaded ${formatSize(sum(({ fetched }) => fetched ?? 0))}, uploaded ${formatSize(sum(({ bytes }) => bytes))}${masked}, and ran for about ${duration}.`;
}

/** State whether the last result was sent with differential privacy. @param {HistoryEntry[]} entries newest first */
export function privacyText(entries) {
  const last = entries.find(({ outcome }) => outcome === "sent");
  // Stored: 0.2.0
  if (last?.isPrivate === undefined) return ""; // earlier pages did not record it
  return last.isPrivate ? "The last round requested differential privacy. This page cannot check the noise." : "The last round did not request differential privacy.";
}

/**
 * Describe the model available under "Try the model".
 * @param {{ uri: string, isOwn: boolean, isMeasured?: boolean, isFollowed?: boolean, isDrawn: boolean, hint?: string }} model
 *   isOwn: trained on this phone; isFollowed: new versions arrive without a task
 */
export function modelText({ uri, isOwn, isMeasured, isFollowed, isDrawn, hint: graphHint }) {
  const [, name, version] = /([^/]+)_v(\d+)$/.exec(uri) ?? ["", uri, ""];
  const subject = version === "" ? `This is the model${name && ` “${name}”`}` : `This is version ${version} of “${name}”`;
  const hint = graphHint ?? (isDrawn ? "Draw a digit." : "Leave unknown values empty.");
  if (isOwn) return `${subject} after training on your data, which is your contribution to the next version. ${hint}`;
  if (isFollowed) return `${subject}${version === "0" ? ", before any training round" : ""}. ${hint}`;
  if (version === "0") return `${subject}, which is untrained. A trained version arrives with the next round. ${graphHint ?? ""}`.trim();
  const origin = isMeasured ? "which this phone last received for evaluation" : "which this phone’s last round started from";
  return `${subject}, ${origin}. Any newer version arrives with its next task. ${hint}`;
}
