// Tells the bridge that the phone has left, and repeats that until the bridge answers (PHONE-108).

import { BackoffPoll } from "./backoff_poll.js";
import { BridgeUnavailableError } from "./errors.js";

/** @import { Credentials } from "../types.js" */
/** @import { Timers } from "./backoff_poll.js" */

// This is in localStorage, because leaving wipes the database.
const PENDING = "roost-leaving";
const MAX_PENDING = 8;

export class Departures {
  /** @param {Timers & { storage: Pick<Storage, "getItem" | "setItem" | "removeItem">, leave: (credentials: Credentials) => Promise<void>, onConfirmed: () => void }} deps */
  constructor(deps) {
    this.deps = deps;
    this.poll = new BackoffPoll(deps, () => this.send());
  }

  /** The ended enrollments that their bridges still list. @returns {Credentials[]} */
  get pending() {
    return JSON.parse(this.deps.storage.getItem(PENDING) ?? "[]");
  }

  set pending(enrollments) {
    if (enrollments.length === 0) this.deps.storage.removeItem(PENDING);
    else this.deps.storage.setItem(PENDING, JSON.stringify(enrollments.slice(-MAX_PENDING)));
  }

  /** End an enrollment, and return whether its bridge has confirmed that. @param {Credentials} credentials */
  async add(credentials) {
    this.pending = [...this.pending, credentials];
    await this.sendOne(credentials);
    this.schedule();
    return !this.pending.some(({ secret }) => secret === credentials.secret);
  }

  /** Repeat the unconfirmed departures now. */
  async send() {
    const { pending } = this;
    await Promise.all(pending.map((credentials) => this.sendOne(credentials)));
    this.schedule();
    if (pending.length > 0 && this.pending.length === 0) this.deps.onConfirmed();
  }

  /** @param {Credentials} credentials */
  async sendOne(credentials) {
    try {
      await this.deps.leave(credentials);
    } catch (error) {
      // Any other error means that the bridge has already removed this phone.
      if (error instanceof BridgeUnavailableError) return;
    }
    this.pending = this.pending.filter(({ secret }) => secret !== credentials.secret);
  }

  schedule() {
    if (this.pending.length === 0) this.poll.stop();
    else if (!this.poll.isRunning) this.poll.start();
  }
}
