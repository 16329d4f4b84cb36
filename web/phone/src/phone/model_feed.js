// Follows the newest version of the invitation's model while the phone is idle (PHONE-069).

import { BackoffPoll } from "./backoff_poll.js";

/** @import { FeedEntry } from "../types.js" */

const MAX_AUTOMATIC_BYTES = 2e6;

/**
 * @typedef {object} ModelFeedDeps
 * @property {() => Promise<FeedEntry>} newest
 * @property {(entry: FeedEntry) => Promise<number | null>} missingBytes the size of the download; null if the version is in use
 * @property {() => Promise<void>} download downloads and loads the newest version
 * @property {() => boolean} isMetered whether every download must wait for the user
 * @property {(perform: () => void, ms: number) => any} setTimer
 * @property {(timer: any) => void} clearTimer
 * @property {() => void} onChange
 */

export class ModelFeed {
  /** @param {ModelFeedDeps} deps */
  constructor(deps) {
    this.deps = deps;
    this.poll = new BackoffPoll(deps, (isStillIdle) => this.check(isStillIdle));
    /** @type {number | null} the size of a newer version that is too large to download without asking */
    this.updateBytes = null;
  }

  /** Start or stop checking for new versions. @param {boolean} isIdle */
  setIdle(isIdle) {
    if (isIdle === this.poll.isRunning) return;
    this.poll.stop();
    this.updateBytes = null;
    if (isIdle) this.poll.start();
  }

  /** @param {() => boolean} isStillIdle */
  async check(isStillIdle) {
    const bytes = await this.deps.missingBytes(await this.deps.newest());
    if (!isStillIdle()) return;
    if (bytes !== null && bytes <= (this.deps.isMetered() ? 0 : MAX_AUTOMATIC_BYTES)) return this.update();
    this.updateBytes = bytes;
    this.deps.onChange();
  }

  /** Reduce the size of the offered download. @param {number} bytes */
  countDownloaded(bytes) {
    if (this.updateBytes === null) return;
    this.updateBytes = Math.max(0, this.updateBytes - bytes);
    this.deps.onChange();
  }

  async update() {
    await this.deps.download();
    this.updateBytes = null;
    this.deps.onChange();
  }
}
