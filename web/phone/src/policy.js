// Readiness policy: decides from battery, power and temperature whether the phone may run tasks (specs/phone.md,
// PHONE-020 ff.). Test vectors shared with Python are in specs/vectors/phone/policy.json.

/** @import { Reading, SensorState, BridgeVerdict, Verdict } from "./types.js" */

const STALE_MS = 15 * 60 * 1000;
const LOW_BATTERY = 20;
const RESUME_BATTERY = 25;
const GOOD_BATTERY = 50;
const DAY_MINUTES = 24 * 60;
const NIGHT_FROM = 22 * 60;
const NIGHT_UNTIL = 6 * 60;
const HOT = new Set(["serious", "critical"]);
const READINESS_VALUES = new Set(["preferred", "eligible", "standby", "paused"]);

/**
 * Merge a reading into the sensor state; omitted fields are unchanged. Manual input retains its original time however
 * often it is repeated, so any newer reading overrides it.
 * @param {SensorState} sensorState
 * @param {Reading} reading
 * @param {number} atMs
 * @returns {SensorState}
 */
export function mergeReading(sensorState, reading, atMs) {
  const next = { ...sensorState };
  for (const [name, value] of Object.entries(reading)) {
    if (name === "said_s" || value === null || value === undefined) continue;
    const since = name === "on_power" ? atMs - (reading.said_s ?? 0) * 1000 : atMs;
    const before = sensorState[name];
    const sinceMs = before?.value === value ? Math.max(since, before.sinceMs) : since;
    if (before === undefined || sinceMs >= before.sinceMs) next[name] = { value, atMs, sinceMs };
  }
  return next;
}

/**
 * Return a sensor's value, or null if it was not reported in the last 15 minutes.
 * @param {SensorState} sensorState
 * @param {string} name
 * @param {number} atMs
 */
function currentValue(sensorState, name, atMs) {
  const entry = sensorState[name];
  return entry !== undefined && atMs - entry.atMs < STALE_MS ? entry.value : null;
}

/**
 * Return the verdict to display (PHONE-028): a local pause first, then the verdict of the bridge, which assigns tasks
 * and may have more readings, then the local verdict.
 * @param {Verdict} local
 * @param {BridgeVerdict | null} bridgeVerdict the bridge's verdict on the current connection
 * @returns {Verdict}
 */
export function displayedVerdict(local, bridgeVerdict) {
  return local.readiness === "paused" || bridgeVerdict === null || !READINESS_VALUES.has(bridgeVerdict.readiness) ? local : { ...local, ...bridgeVerdict };
}

/** @param {SensorState} sensorState @param {number} atMs */
function isNight(sensorState, atMs) {
  const minute = currentValue(sensorState, "local_minute", atMs);
  if (minute === null) return false;
  const now = (minute + (atMs - sensorState.local_minute.atMs) / 60000) % DAY_MINUTES;
  return now >= NIGHT_FROM || now < NIGHT_UNTIL;
}

/**
 * Decide whether the phone may run a task now.
 * `wasLow` is the previous verdict's `low`, or false for the first call.
 * @param {SensorState} sensorState
 * @param {number} atMs
 * @param {boolean} wasLow
 * @returns {Verdict}
 */
export function evaluateReadiness(sensorState, atMs, wasLow) {
  const battery = currentValue(sensorState, "battery", atMs);
  const low = battery === null ? wasLow : battery < LOW_BATTERY || (wasLow && battery < RESUME_BATTERY);
  const verdict = (/** @type {string} */ readiness, /** @type {string} */ why) => ({ readiness, why, low });
  if (HOT.has(currentValue(sensorState, "thermal", atMs))) return verdict("paused", "heat");
  if (currentValue(sensorState, "low_power", atMs)) return verdict("paused", "low_power");
  if (battery !== null && low) return verdict("paused", "low_battery");
  if (currentValue(sensorState, "metered", atMs)) return verdict("standby", "metered");
  if (currentValue(sensorState, "on_power", atMs)) {
    return isNight(sensorState, atMs) ? verdict("preferred", "charging_at_night") : verdict("eligible", "charging");
  }
  if (battery !== null && battery > GOOD_BATTERY) return verdict("eligible", "good_battery");
  return verdict("standby", "not_charging");
}
