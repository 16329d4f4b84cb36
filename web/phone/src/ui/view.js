// Renders the app's state. The text comes from messages.js, and the app handles user actions.

import { byId, make, setText, showText } from "./dom.js";
import { costText, entryText, privacyText } from "./history_text.js";
import { isLeftOut, phaseOf, powerText, readersText, screenText, progressFraction, statusOf } from "./messages.js";
import { homeText, storageText } from "./storage_text.js";

/** @import { HistoryEntry, Reading } from "../types.js" */
/** @import { Phase, AppStatus } from "./messages.js" */

/**
 * @typedef {AppStatus & {
 *   deviceName: string, problem: string, reading: Reading, hasBattery: boolean, isPlugged: boolean, allowsMetered?: boolean,
 *   wake: "on" | "off" | "absent", isSecure: boolean, isInstalled: boolean, isOldIos: boolean,
 *   persistence: "agreed" | "refused" | "absent", history: HistoryEntry[],
 * }} ViewState
 */

const BUSY_PHASES = new Set(["connecting", "fetching", "sending"]);
const STARTABLE_PHASES = new Set(["invited", "ready", "paused"]);
const NON_MEMBER_PHASES = new Set(["loading", "unsupported", "elsewhere", "uninvited", "invited", "removed"]);

/** Return the name for this kind of device in UI text. */
export function deviceNoun() {
  const { userAgent, platform, maxTouchPoints } = navigator;
  if (/iPhone/.test(userAgent)) return "iPhone";
  // An iPad identifies as a Mac, but Macs have no touch screen.
  return /iPad/.test(userAgent) || (platform === "MacIntel" && maxTouchPoints > 1) ? "iPad" : "phone";
}

export class View {
  constructor() {
    this.main = /** @type {HTMLElement} */ (document.querySelector("main"));
    this.device = deviceNoun();
    this.isAndroid = /Android/.test(navigator.userAgent);
    for (const element of document.querySelectorAll("[data-device]")) element.textContent = this.device;
    /** @type {HistoryEntry[] | null} */
    this.history = null;
  }

  /** @param {ViewState} state */
  show(state) {
    const phase = phaseOf(state);
    // The notices hold the controls that export and delete a removed phone's samples.
    if (phase === "removed" && this.main.dataset.phase !== phase) /** @type {HTMLDetailsElement} */ (byId("notices")).open = true;
    this.main.dataset.phase = phase;
    this.main.classList.toggle("compact", phase === "invited" || !NON_MEMBER_PHASES.has(phase));
    for (const element of /** @type {NodeListOf<HTMLElement>} */ (document.querySelectorAll("[data-for]"))) {
      const phases = (element.dataset.for ?? "").split(" ");
      element.hidden = !phases.includes(phase) && !(phases.includes("member") && !NON_MEMBER_PHASES.has(phase));
    }
    this.showStatus(phase, state);
    this.showRing(phase, state);
    this.showPower(state);
    this.showStorage(state);
    if (state.history !== this.history) this.showHistory(state.history);
    this.history = state.history;
  }

  /** @param {Phase} phase @param {ViewState} state */
  showStatus(phase, state) {
    const [headline, detail] = statusOf(phase, state, this.device);
    setText(byId("device"), state.deviceName);
    setText(byId("status"), headline);
    setText(byId("status-detail"), detail);
    byId("status-detail").classList.toggle("problem", isLeftOut(phase, state));
    showText(byId("problem"), state.problem);
    // Announce once per phase; otherwise a screen reader would read every progress update.
    setText(byId("spoken"), phase === "working" ? headline : `${headline}. ${detail}`);
    const [last] = state.history;
    // Shown in every phase: hiding it during a round would move the controls below it.
    showText(byId("last-round"), last === undefined ? "" : `Last round: ${entryText(last)}. ${last.detail ?? ""}`);
    const { activeElement } = document;
    const [start, pause] = [byId("start"), byId("pause")];
    start.hidden = !STARTABLE_PHASES.has(phase);
    pause.hidden = NON_MEMBER_PHASES.has(phase) || STARTABLE_PHASES.has(phase);
    if (activeElement === start && start.hidden) pause.focus();
    if (activeElement === pause && pause.hidden) start.focus();
  }

  /** @param {Phase} phase @param {ViewState} state */
  showRing(phase, state) {
    const ring = byId("progress");
    const isDone = phase === "sent" || state.hasEnded === true;
    const fraction = phase === "working" ? progressFraction(state.progress) : isDone ? 1 : null;
    const isKnown = phase === "working" && fraction !== null;
    ring.classList.toggle("known", isKnown);
    ring.classList.toggle("busy", BUSY_PHASES.has(phase) || (phase === "working" && !isKnown));
    ring.classList.toggle("done", isDone);
    ring.classList.toggle("awake", phase === "waiting" && !isDone && !isLeftOut(phase, state));
    ring.classList.toggle("dim", isLeftOut(phase, state) || ["paused", "away", "resting", "standby", "failed"].includes(phase));
    ring.ariaHidden = String(phase !== "working" && !BUSY_PHASES.has(phase));
    const percent = fraction === null ? null : Math.round(fraction * 100);
    const bar = /** @type {SVGElement} */ (ring.querySelector(".bar"));
    // The Content Security Policy allows styles set through the CSSOM.
    bar.style.strokeDasharray = percent ? `${percent} 200` : "";
    setText(byId("ring-text"), isKnown ? `${percent}%` : "");
    if (percent === null) ring.removeAttribute("aria-valuenow");
    else ring.setAttribute("aria-valuenow", String(percent));
  }

  /** @param {ViewState} state */
  showPower(state) {
    byId("power-row").hidden = state.hasBattery;
    byId("shortcut").hidden = this.isAndroid;
    /** @type {HTMLInputElement} */ (byId("power")).checked = state.isPlugged;
    byId("metered-row").hidden = !state.reading.metered && !state.allowsMetered;
    /** @type {HTMLInputElement} */ (byId("metered")).checked = state.allowsMetered === true;
    setText(byId("power-text"), powerText(state.reading, state.verdict));
    const screen = byId("screen-text");
    screen.dataset.wake = state.wake;
    screen.hidden = state.wake === "on";
    setText(screen, screenText(state.wake, state.isSecure, state.isAwake, state.isInstalled, this.isAndroid));
  }

  /** @param {ViewState} state */
  showStorage(state) {
    const { device } = this;
    const element = byId("kept-text");
    element.dataset.persistence = state.persistence;
    showText(element, storageText(state.persistence, { ...state, device }));
    showText(byId("home-text"), this.isAndroid || phaseOf(state) === "removed" ? "" : homeText(state)); // only Safari's storage expires
    setText(byId("who-reads"), readersText(state.isSecure));
  }

  /** @param {HistoryEntry[]} entries */
  showHistory(entries) {
    byId("no-history").hidden = entries.length > 0;
    showText(byId("cost-text"), costText(entries));
    showText(byId("privacy-text"), privacyText(entries));
    const when = new Intl.DateTimeFormat(undefined, { dateStyle: "short", timeStyle: "short" });
    byId("history").replaceChildren(
      ...entries.map((entry) =>
        make(
          "li",
          { "data-testid": "history-item", "data-outcome": entry.outcome },
          make("b", {}, entry.title),
          make("span", {}, entryText(entry)),
          make("time", { datetime: new Date(entry.atMs).toISOString() }, when.format(entry.atMs)),
        ),
      ),
    );
  }
}
