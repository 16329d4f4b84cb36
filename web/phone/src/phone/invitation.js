// Invitation links: tokens, details and error messages.

import { MOUNT_NAME } from "../data/export_format.js";
import { BridgeUnavailableError, RequestRejectedError } from "./errors.js";

/** @import { Invitation } from "../../../client/index.js" */

/** The page's choice of data for each kind that an invitation can request. */
export const CHOICE_OF_KIND = /** @type {const} */ ({ image: "photos", text: "words", series: "series", table: "csv", drawing: "draw", demo: "demo" });
const MAX_TEXT_CHARS = 600;

/** Return the token in an invitation link, or null. @param {string} link */
export const parseToken = (link) => /[#&]t=([A-Za-z0-9_-]{16,64})(?:&|$)/.exec(link.trim())?.[1] ?? null;

/**
 * Parse an invitation's details (PHONE-068), ignoring invalid values. Return null unless they are a JSON object.
 * @param {string | null} json
 * @returns {Invitation | null}
 */
export function parseDetails(json) {
  const text = (/** @type {unknown} */ value) => (typeof value === "string" && value !== "" ? value.slice(0, MAX_TEXT_CHARS) : undefined);
  const texts = (/** @type {unknown} */ value) => (Array.isArray(value) ? value.filter(text) : []);
  const size = (/** @type {unknown} */ value) => (typeof value === "number" && value > 0 ? value : undefined);
  let details;
  try {
    details = JSON.parse(json ?? "");
  } catch {
    return null;
  }
  if (typeof details !== "object" || details === null || Array.isArray(details)) return null;
  return {
    organizer: text(details.organizer),
    purpose: text(details.purpose),
    model: text(details.model),
    kind: Object.keys(CHOICE_OF_KIND).includes(details.kind) ? details.kind : undefined,
    dataset: MOUNT_NAME.test(text(details.dataset) ?? "") ? details.dataset : undefined,
    labels: texts(details.labels),
    columns: texts(details.columns),
    target: text(details.target),
    downloadBytes: size(details.download_bytes),
    roundBytes: size(details.round_bytes),
    memoryBytes: size(details.memory_bytes),
  };
}

/** @param {unknown} error */
export function errorText(error) {
  if (error instanceof BridgeUnavailableError) return "Cannot reach Roost. Check that this device is on the same network, then try again.";
  if (error instanceof RequestRejectedError && error.refusal === "unknown_token") return "This invitation has expired or was already used. Ask for a new one.";
  return error instanceof Error ? error.message : String(error);
}
