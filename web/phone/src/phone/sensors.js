// Battery, network and clock readings. Safari has no Battery API, so there the user sets the charging state with a switch.

/** @import { Reading } from "../types.js" */

/**
 * @typedef {object} Battery
 * @property {number} level from 0 to 1
 * @property {boolean} charging
 * @property {(type: string, listener: () => void) => void} addEventListener
 */

export class Sensors {
  /** @param {() => void} onChange called when a reading changes */
  constructor(onChange) {
    this.onChange = onChange;
    /** @type {Battery | null} */
    this.battery = null;
    /** @type {boolean | null} */
    this.manualPower = null;
    this.manualPowerMs = 0;
    /** @type {(EventTarget & { type?: string, saveData?: boolean }) | undefined} undefined if the browser hides its network, as Safari does */
    this.network = undefined;
    this.allowsMetered = false;
  }

  /** Subscribe to the Battery and Network Information APIs, if available. */
  async init() {
    try {
      this.battery = (await /** @type {any} */ (navigator).getBattery?.()) ?? null;
    } catch {
      this.battery = null; // the API may exist but be blocked
    }
    for (const type of ["levelchange", "chargingchange"]) {
      this.battery?.addEventListener(type, this.onChange);
    }
    this.network = /** @type {any} */ (navigator).connection;
    this.network?.addEventListener("change", this.onChange);
    this.onChange();
  }

  /** Whether the phone uses mobile data or saves data, without the owner's permission; undefined if unknown. */
  get isMetered() {
    const { network } = this;
    return network && !this.allowsMetered && (network.type === "cellular" || network.saveData === true);
  }

  /** @param {boolean} isAllowed */
  allowMetered(isAllowed) {
    this.allowsMetered = isAllowed;
    this.onChange();
  }

  /**
   * Record the charging state set by the user; null means unknown.
   * @param {boolean | null} isOnPower
   * @param {Date} now
   */
  setManualPower(isOnPower, now) {
    this.manualPower = isOnPower;
    this.manualPowerMs = now.getTime();
    this.onChange();
  }

  /** @param {Date} now @returns {Reading} */
  read(now) {
    const reading = { local_minute: now.getHours() * 60 + now.getMinutes(), ...(this.network && { metered: this.isMetered }) };
    if (this.battery !== null) {
      const battery = Math.round(this.battery.level * 100);
      return { battery, on_power: this.battery.charging, ...reading };
    }
    if (this.manualPower === null) return reading;
    const said_s = Math.max(0, now.getTime() - this.manualPowerMs) / 1000; // the clock may have been set back
    return { on_power: this.manualPower, said_s, ...reading };
  }
}
