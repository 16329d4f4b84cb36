// What the page says of rounds that are over: no clock, no document.

import { percent, size } from "./numbers.js";
import { failureText } from "./words.js";

/** @import { Entry } from "../types.js" */

/** @param {Entry} entry */
export function entryText(entry) {
  if (entry.outcome === "failed") return failureText(entry.reason);
  if (entry.outcome === "dropped") return "Ended before it was done";
  const fetched = entry.fetched ? ` · fetched ${size(entry.fetched)}` : "";
  if (entry.isMasked) return `Sent masked, for a private sum${fetched}`;
  const right = typeof entry.progress?.accuracy === "number" ? ` · ${percent(entry.progress.accuracy)} right` : "";
  return `Sent ${size(entry.bytes)}${fetched}${right}`;
}

/** What the rounds of the history took together; empty: there was none. @param {Entry[]} entries */
export function costText(entries) {
  if (entries.length === 0) return "";
  const sum = (/** @type {(entry: Entry) => number} */ of) => entries.reduce((total, entry) => total + of(entry), 0);
  const seconds = sum(({ wallS }) => wallS);
  const worked = seconds < 120 ? `${Math.max(1, Math.round(seconds))} s` : `${Math.round(seconds / 60)} min`;
  const masked = entries.some(({ isMasked }) => isMasked) ? " beside masked numbers" : "";
  const which = entries.length === 1 ? "The last round" : `The last ${entries.length} rounds`;
  return `${which} fetched ${size(sum(({ fetched }) => fetched ?? 0))}, sent ${size(sum(({ bytes }) => bytes))}${masked}, and worked for about ${worked}.`;
}

/**
 * Which model can be tried.
 * @param {{ uri: string, isOwn: boolean, isMeasured: boolean, isDrawn: boolean }} model isOwn: trained on here
 */
export function trialText({ uri, isOwn, isMeasured, isDrawn }) {
  const [, name, version] = /([^/]+)_v(\d+)$/.exec(uri) ?? ["", uri, ""];
  const which = `This is version ${version} of “${name}”`;
  const how = isDrawn ? "Draw a digit." : "Leave empty what you do not know.";
  if (isOwn) return `${which} after it has learned from your data: your part of the next version. ${how}`;
  if (version === "0") return `${which}, which has learned nothing yet. The next round brings a better one.`;
  return `${which}, ${isMeasured ? "which was just measured on your data" : "with which the last round began"}. ${how}`;
}
