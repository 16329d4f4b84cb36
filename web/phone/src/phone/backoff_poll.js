// Repeats a check at intervals that grow from a second to a minute.

const FIRST_CHECK_MS = 1000, LONGEST_WAIT_MS = 60_000;

/** @typedef {{ setTimer: (perform: () => void, ms: number) => any, clearTimer: (timer: any) => void }} Timers */

export class BackoffPoll {
  /** @param {Timers} timers @param {(isCurrent: () => boolean) => Promise<void>} check */
  constructor(timers, check) {
    this.timers = timers;
    this.check = check;
    this.timer = null;
  }

  get isRunning() {
    return this.timer !== null;
  }

  start(waitMs = FIRST_CHECK_MS) {
    const timer = (this.timer = this.timers.setTimer(async () => {
      await this.check(() => this.timer === timer).catch(() => {}); // the next check tries again
      if (this.timer === timer) this.start(Math.min(1.5 * waitMs, LONGEST_WAIT_MS));
    }, waitMs));
  }

  stop() {
    this.timers.clearTimer(this.timer);
    this.timer = null;
  }
}
