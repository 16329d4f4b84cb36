// Derives a client's state, and from that the status that apps see.

import { findTableMismatch } from "../data/schema_check.js";
import { evaluateReadiness, mergeReading } from "../policy.js";
import { initialStatus, phaseOf, progressFraction, statusOf } from "../ui/messages.js";

/** @import { Phase, Status } from "../../../client/index.js" */
/** @import { Client } from "../client.js" */
/** @import { AppStatus } from "../ui/messages.js" */

/** Return why the selected table cannot train the phone's model, or null. @param {Client} client */
function describeTableMismatch({ datasets: { choice, csv }, model, invitation }) {
  return choice === "csv" && csv !== null ? findTableMismatch(csv.samples, model.network?.schema ?? null, invitation) : null;
}

/** Return the detailed state, from which the status and the page's text are derived. @param {Client} client @returns {AppStatus} */
export function describeState(client) {
  const { session, left, hasEarlierSamples, trainingEnd: { hasEnded }, enrollment: { credentials, pending, isRemoved } } = client;
  const verdict = session?.isAwake ? session.verdict : evaluateReadiness(mergeReading({}, client.sensors.read(new Date()), 0), 0, false);
  const data = { hasEarlierSamples, hasSamples: client.datasets.storedChoices.length > 0, tableMismatch: describeTableMismatch(client) };
  const state = { ...initialStatus(), ...data, isPaired: credentials !== null, isInvited: pending !== null, isRemoved, left, verdict, hasEnded };
  if (session === null) return state;
  const { isAwake, link, progress, handset: { job, pause, model } } = session;
  const { isFetching, bytesLeft } = session.deps.runner;
  return { ...state, wasAwake: true, isAwake, link, progress, job, pause, isFetching, bytesLeft, lacksData: model.mounts.length === 0 };
}

/** @param {Client} client @returns {Status} */
export function describeStatus(client) {
  const state = describeState(client);
  const phase = /** @type {Phase} */ (phaseOf(state));
  const [headline, detail] = statusOf(phase, state, "device");
  return {
    phase,
    // The other details refer to the page's controls.
    message: client.notice || (!state.hasEnded && ["fetching", "working", "failed", "standby", "resting"].includes(phase) ? `${headline}. ${detail}` : headline),
    progress: phase === "working" ? progressFraction(state.progress) : null,
    model: client.model.stored?.uri ?? null,
    hasEnded: client.trainingEnd.hasEnded,
    updateBytes: client.feed.updateBytes,
  };
}
