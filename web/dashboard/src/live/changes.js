// Hears what changes, by one stream for all tabs of the browser.

import { Stream } from "./stream.js";

/** @import { Change } from "../types.js" */
/** @import { Said } from "./stream.js" */
/** @typedef {{ open: (isNew: boolean) => void, close: () => void }} Source */

/** The stream that all tabs share, or one of our own. @param {(said: Said) => void} hear @returns {Source} */
function sourceOf(hear) {
  const base = document.baseURI;
  const stream = new Stream(hear, base);
  if (!("SharedWorker" in window)) return { open: () => stream.open(), close: () => stream.close() };
  const { port } = new SharedWorker(new URL("./sharing.js", import.meta.url), { type: "module" });
  port.addEventListener("message", ({ data }) => hear(data));
  port.start();
  return { open: (isNew) => port.postMessage({ base, isNew }), close: () => port.postMessage(null) };
}

/** So long the first questions wait for the stream: what is read before it is open is read again. */
const PATIENCE_MS = 1500;

/** Tells the page's parts what changes. A hidden page hears nothing; once it is seen again, it asks. */
export class Changes {
  constructor() {
    /** @type {Set<(change: Change | null) => void>} */
    this.followers = new Set();
    /** @type {Set<(isLive: boolean) => void>} */
    this.watchers = new Set();
    this.isLive = false;
    /** Whether the stream has said how it is, or has had its time. */
    this.hasBegun = document.hidden;
    setTimeout(() => this.hasBegun || this.say(null), PATIENCE_MS);
    this.source = sourceOf((said) => this.hear(said));
    document.addEventListener("visibilitychange", () => this.open());
    addEventListener("pagehide", () => this.source.close());
    addEventListener("pageshow", ({ persisted }) => persisted && this.open());
    this.open();
  }

  /** @param {boolean} [isNew] whether to begin anew, as after a login */
  open(isNew = false) {
    if (document.hidden) this.source.close();
    else this.source.open(isNew);
  }

  /** @param {Said} said */
  hear({ event, data }) {
    if (event === "change") return this.say(JSON.parse(data));
    if (event === "broker") return this.say({ kind: event, id: "", item: JSON.parse(data) });
    if (event === "open") this.tell(true);
    // A stream does not say why it is refused; a question does, and the reason may be another one each time.
    this.say(event === "lost" && this.hasBegun ? { kind: event, id: "", item: null } : null);
    if (event === "lost") this.tell(false);
  }

  /** @param {boolean} isLive */
  tell(isLive) {
    this.isLive = isLive;
    for (const watcher of this.watchers) watcher(isLive);
  }

  /** @param {Change | null} change null: anything may have changed */
  say(change) {
    this.hasBegun = true;
    for (const follower of this.followers) follower(change);
  }

  /** @param {(change: Change | null) => void} follower @returns {() => void} ends it */
  follow(follower) {
    this.followers.add(follower);
    return () => this.followers.delete(follower);
  }
}
