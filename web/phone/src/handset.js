// The phone's state machine (specs/phone.md, PHONE-010 ff.). step(handset, event) returns the next state and the
// effects to perform, in order. It is pure: events carry their own time. Test vectors shared with Python are in
// specs/vectors/phone/traces.json.

import { evaluateReadiness, mergeReading } from "./policy.js";

/** @import { Handset, Job, AttemptKey, DeviceInfo, PhoneEvent, PhoneTask, Reading, Report, Effect } from "./types.js" */

const VERSION = 1;
const WEEK_S = 604800;

/**
 * Return the initial state.
 * @param {DeviceInfo} model
 * @returns {Handset}
 */
export function makeHandset(model) {
  return {
    model,
    connectionId: null,
    sensorState: {},
    reading: {},
    readMs: 0,
    low: false,
    orderId: null,
    pause: null,
    bridgeVerdict: null,
    job: null, // {task, untilMs, stage: resting | working | uploading | ended, report}
  };
}

/** @param {PhoneTask} task @returns {AttemptKey} */
const keyOf = (task) => [task.task_id, task.attempt];

/** @param {AttemptKey} one @param {AttemptKey} other */
const isSame = (one, other) => one[0] === other[0] && one[1] === other[1];

/** @param {Record<string, any>} fields @returns {Record<string, any>} */
const omitNulls = (fields) =>
  Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== null && value !== undefined));

class Transition {
  /** @param {Handset} handset @param {number} atMs */
  constructor(handset, atMs) {
    this.state = { ...handset };
    this.atMs = atMs;
    /** @type {Effect[]} */
    this.effects = [];
  }

  /** The current job. Use only in handlers that require one. */
  get job() {
    return /** @type {Job} */ (this.state.job);
  }

  /** @param {Partial<Job>} fields */
  updateJob(fields) {
    this.state.job = { ...this.job, ...fields };
  }

  /**
   * Queue a message. It is dropped while offline, because the next state message supersedes it.
   * @param {"PhoneState" | "PhoneReport" | "PhoneAsleep"} name
   * @param {Record<string, any>} value
   */
  send(name, value) {
    if (this.state.connectionId !== null) this.effects.push({ say: name, value });
  }

  sendState() {
    const { model, connectionId, orderId, job } = this.state;
    const reading = ageReading(this.state.reading, this.atMs - this.state.readMs);
    const holding = job && { task_id: job.task.task_id, attempt: job.task.attempt };
    this.send("PhoneState", {
      v: VERSION,
      ...omitNulls({ connection_id: connectionId, boot_id: model.boot_id, app: model.app, device_model: model.device_model, os: model.os }),
      ...omitNulls({ resources: model.resources, mounts: model.mounts, terms: model.terms, keys: model.keys, reading, order_id: orderId, holding }),
    });
  }

  /** @param {string} status @param {Record<string, any>} [fields] @returns {Report} */
  report(status, fields = {}) {
    const { task_id, attempt } = this.job.task;
    return /** @type {Report} */ ({ v: VERSION, task_id, attempt, status, ...omitNulls(fields) });
  }

  /** Start, pause or discard the job, according to the order, the policy and the deadline. */
  reconcile() {
    const verdict = evaluateReadiness(this.state.sensorState, this.atMs, this.state.low);
    this.state.low = verdict.low;
    const reason = this.state.pause ?? (verdict.readiness === "paused" ? verdict.why : null);
    const { job } = this.state;
    if (job === null) return;
    const hasCurrentOrder = this.state.connectionId !== null && this.state.orderId !== null;
    if (this.atMs >= job.untilMs) {
      this.discardJob();
    } else if (job.stage === "resting" && reason === null && hasCurrentOrder) {
      this.updateJob({ stage: "working" });
      this.effects.push({ work: keyOf(job.task), wall_ms: Math.round(job.untilMs - this.atMs) });
    } else if (job.stage === "working" && reason !== null) {
      this.halt(reason);
    }
  }

  /** Stop the guest but retain the task. @param {string} reason */
  halt(reason) {
    this.updateJob({ stage: "resting" });
    this.effects.push({ halt: keyOf(this.job.task) });
    this.send("PhoneReport", this.report("paused", { pause: reason }));
  }

  /** Stop the guest and discard the task and its results. */
  discardJob() {
    const key = keyOf(this.job.task);
    if (this.job.stage === "working") this.effects.push({ halt: key });
    this.effects.push({ drop: key });
    this.state.job = null;
  }

  /** Repeat the upload or final report that no order has acknowledged yet. */
  retryPending() {
    const { job } = this.state;
    if (job?.stage === "uploading") this.effects.push({ hand_in: keyOf(job.task) });
    if (job?.stage === "ended" && job.report) this.send("PhoneReport", job.report);
  }
}

/** @type {Record<string, (turn: Transition, event: PhoneEvent) => void>} */
const HANDLERS = {
  connected(transition, event) {
    transition.state.connectionId = event.connection_id;
    transition.state.orderId = null;
    transition.state.bridgeVerdict = null;
    transition.sendState();
    transition.retryPending();
  },
  lost(transition) {
    transition.state.connectionId = null;
  },
  sleeps(transition) {
    if (transition.state.job?.stage === "working") transition.halt("asleep");
    transition.send("PhoneAsleep", { v: VERSION, connection_id: transition.state.connectionId });
    transition.state.connectionId = null;
  },
  felt(transition, event) {
    const hasChanged = !isEqual(event.reading, transition.state.reading);
    transition.state.sensorState = mergeReading(transition.state.sensorState, event.reading, event.at_ms);
    transition.state.reading = event.reading;
    transition.state.readMs = event.at_ms;
    if (hasChanged) transition.sendState();
  },
  beat(transition) {
    transition.sendState();
    transition.retryPending();
  },
  order(transition, event) {
    const { order_id, task = null, pause = null } = event.order;
    const held = transition.state.job;
    if (held !== null && (task === null || !isSame(keyOf(held.task), keyOf(task)))) transition.discardJob();
    if (task !== null && transition.state.job === null) {
      transition.state.job = { task, untilMs: event.at_ms + task.remaining_s * 1000, stage: "resting", report: null };
    }
    const hasChanged = order_id !== transition.state.orderId;
    transition.state.orderId = order_id;
    transition.state.pause = pause;
    transition.state.bridgeVerdict = event.order.bridgeVerdict ?? null;
    if (hasChanged) {
      transition.sendState();
      transition.retryPending();
    }
  },
  began(transition) {
    if (transition.job.stage === "working") transition.send("PhoneReport", transition.report("running"));
  },
  progressed(transition, event) {
    if (transition.job.stage !== "working") return; // the guest has just been halted
    transition.send("PhoneReport", transition.report("progress", { progress: event.progress }));
  },
  ended(transition, event) {
    if (transition.job.stage !== "working") return; // as above
    const { reason = null, message, message_code, exit_code, stderr_tail, usage } = event;
    const status = reason === null ? "succeeded" : "failed";
    const report = transition.report(status, { reason, message, message_code, exit_code, stderr_tail, usage });
    const { outputs, sum } = transition.job.task;
    if (reason === null && (outputs.length > 0 || sum !== undefined)) {
      transition.updateJob({ stage: "uploading", report });
      transition.effects.push({ hand_in: keyOf(transition.job.task) });
    } else {
      transition.updateJob({ stage: "ended", report });
      transition.send("PhoneReport", report);
    }
  },
  handed_in(transition, event) {
    if (transition.job.stage !== "uploading" || !transition.job.report) return; // duplicate or late event
    if (event.wanted) {
      transition.updateJob({ stage: "ended" });
      transition.send("PhoneReport", transition.job.report);
    } else if (event.reason) {
      const { reason, message, message_code } = event;
      const report = transition.report("failed", { reason, message, message_code, usage: transition.job.report.usage });
      transition.updateJob({ stage: "ended", report });
      transition.send("PhoneReport", report);
    } else {
      transition.discardJob();
    }
  },
  hand_in_delayed() {}, // retried on the next heartbeat or connection
};

/**
 * Return a reading with the age of its manual input advanced by `ms`.
 * @param {Reading} reading
 * @param {number} ms
 * @returns {Reading}
 */
function ageReading(reading, ms) {
  if (reading.said_s === undefined) return reading;
  return { ...reading, said_s: Math.min(Math.max(0, reading.said_s + ms / 1000), WEEK_S) };
}

/** Compare two readings, ignoring their age. @param {Reading} one @param {Reading} other */
function isEqual(one, other) {
  const names = new Set([...Object.keys(one), ...Object.keys(other)]);
  names.delete("said_s");
  return [...names].every((name) => /** @type {any} */ (one)[name] === /** @type {any} */ (other)[name]);
}

/**
 * Apply one event, and return the next state and the effects to perform.
 * @param {Handset} handset
 * @param {PhoneEvent} event
 * @returns {[Handset, Effect[]]}
 */
export function step(handset, event) {
  const transition = new Transition(handset, event.at_ms);
  const { job } = handset;
  const isCurrent = event.key === undefined || (job !== null && isSame(keyOf(job.task), event.key));
  if (isCurrent) HANDLERS[event.type](transition, event);
  transition.reconcile();
  return [transition.state, transition.effects];
}
