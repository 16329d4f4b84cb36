// A session, from Start to Pause: maintains the connection, feeds events to the state machine and performs its effects.

import { makeHandset, step } from "../handset.js";
import { evaluateReadiness, displayedVerdict } from "../policy.js";
import { failureCode, failureDetail } from "../ui/messages.js";
import { experimentModel } from "./training_end.js";

/** @import { ConsentQuestion, HistoryEntry, Handset, Job, AttemptKey, DeviceInfo, Order, PhoneAnswer, PhoneAsk, PhoneEvent, Progress, Reading, Verdict, Effect } from "../types.js" */
/** @import { ConnectionEvents } from "./mqtt_connection.js" */

const HEARTBEAT_MS = 10_000;
const MAX_DETAIL_CHARS = 300;
const RETRY_MS = [1000, 2000, 4000, 8000, 15_000];

/**
 * @typedef {object} Connection
 * @property {(name: string, value: object) => void} send
 * @property {() => void} close
 * @property {() => void} end
 */

/**
 * The session's dependencies, injected so that tests can replace them.
 * @typedef {object} SessionDeps
 * @property {() => number} now milliseconds
 * @property {(connectionId: string, events: ConnectionEvents) => Connection} open
 * @property {{ work: Function, halt: () => void, applyConsents: () => void, upload: Function, isFetching: boolean, bytesLeft: number, fetched: number, privateCause?: string }} runner
 * @property {(ask: PhoneAsk) => Promise<PhoneAnswer>} answer responds to a secure aggregation committee request
 * @property {(key: AttemptKey) => void} drop deletes an attempt's results
 * @property {() => Reading} read returns the current sensor reading
 * @property {() => Promise<boolean>} isEnrolled checks whether this phone is still enrolled
 * @property {(entry: HistoryEntry) => void} record
 * @property {(perform: () => void, ms: number) => any} setTimer
 * @property {(timer: any) => void} clearTimer
 * @property {() => void} onChange
 * @property {() => void} [onConnected]
 * @property {(question: ConsentQuestion) => void} onQuestion called for each request for the owner's consent
 * @property {() => void} onRemoved
 * @property {() => void} onTakenOver called when another page connects as this phone
 */

export class Session {
  /**
   * @param {DeviceInfo} deviceInfo
   * @param {SessionDeps} deps
   */
  constructor(deviceInfo, deps) {
    this.deps = deps;
    /** @type {Handset} */
    this.handset = makeHandset(deviceInfo);
    /** @type {"off" | "connecting" | "away" | "online"} */
    this.link = "off";
    /** @type {Connection | null} */
    this.connection = null;
    this.connectionCount = 0;
    this.failures = 0;
    /** @type {any} */
    this.heartbeatTimer = null;
    /** @type {any} */
    this.reconnectTimer = null;
    /** @type {Progress | null} */
    this.progress = null;
    this.hasBegun = false;
  }

  /** Start the heartbeat and connect. */
  start() {
    if (this.heartbeatTimer !== null) return;
    this.heartbeat();
    this.connect();
  }

  /** Disconnect cleanly and stay idle until the next start. */
  sleep() {
    if (this.heartbeatTimer === null) return;
    this.deps.clearTimer(this.heartbeatTimer);
    this.deps.clearTimer(this.reconnectTimer);
    this.heartbeatTimer = null;
    this.dispatch("sleeps", {});
    this.connection?.close();
    this.connection = null;
    this.setLink("off");
  }

  /** Whether the session is started, even if it is not connected. */
  get isAwake() {
    return this.heartbeatTimer !== null;
  }

  /** The readiness to display. The bridge's verdict is ignored while offline. @returns {Verdict} */
  get verdict() {
    const { sensorState, low, bridgeVerdict } = this.handset;
    return displayedVerdict(evaluateReadiness(sensorState, this.deps.now(), low), this.link === "online" ? bridgeVerdict : null);
  }

  /** Read the sensors, send a heartbeat and schedule the next one. */
  heartbeat() {
    this.readSensors();
    this.dispatch("beat", {});
    this.heartbeatTimer = this.deps.setTimer(() => this.heartbeat(), HEARTBEAT_MS);
  }

  /** Read the sensors and pass the reading to the state machine. */
  readSensors() {
    this.dispatch("felt", { reading: this.deps.read() });
  }

  /** Report a change in the available datasets, or in what may read them. @param {Pick<DeviceInfo, "mounts" | "terms">} data */
  setData(data) {
    this.handset = { ...this.handset, model: { ...this.handset.model, ...data } };
    this.deps.runner.applyConsents();
    this.dispatch("beat", {});
  }

  /** @param {Progress | null} progress */
  setProgress(progress) {
    this.progress = progress;
    this.deps.onChange();
  }

  /** Skip the reconnect backoff, for example when the network returns. */
  reconnectNow() {
    if (!this.isAwake || this.connection !== null) return;
    this.deps.clearTimer(this.reconnectTimer);
    this.connect();
  }

  connect() {
    const connectionId = `${this.handset.model.boot_id}-${++this.connectionCount}`;
    const ifCurrent = (/** @type {Function} */ action) => (/** @type {any[]} */ ...args) => {
      if (this.connection === connection) action(...args); // ignore events from a superseded connection
    };
    /** @type {Connection} */
    const connection = this.deps.open(connectionId, {
      onReady: ifCurrent(() => {
        this.failures = 0;
        this.deps.onConnected?.();
        this.setLink("online");
        this.dispatch("connected", { connection_id: connectionId });
      }),
      onOrder: ifCurrent((/** @type {Order} */ order) => {
        this.dispatch("order", { order });
        for (const question of order.questions ?? []) this.deps.onQuestion(question);
      }),
      onCommitteeRequest: ifCurrent(async (/** @type {PhoneAsk} */ request) => connection.send("PhoneAnswer", await this.deps.answer(request))),
      onEnd: ifCurrent(() => this.handleDisconnect()),
      onTakenOver: ifCurrent(() => this.handleTakeover()),
    });
    this.connection = connection;
    if (this.failures === 0) this.setLink("connecting");
  }

  async handleDisconnect() {
    this.connection = null;
    this.dispatch("lost", {});
    this.setLink("away");
    const wait = RETRY_MS[Math.min(this.failures++, RETRY_MS.length - 1)];
    this.reconnectTimer = this.deps.setTimer(() => this.connect(), wait * (0.75 + Math.random() / 2));
    const isEnrolled = await this.deps.isEnrolled().catch(() => true);
    if (!isEnrolled && this.isAwake) this.handleRemoval();
  }

  /** Stop after another page took over the connection. Reconnecting would start an endless loop. */
  handleTakeover() {
    this.connection = null;
    this.dispatch("lost", {});
    this.sleep();
    this.deps.onTakenOver();
  }

  handleRemoval() {
    this.deps.runner.halt();
    this.sleep();
    this.deps.onRemoved();
  }

  /** @param {"off" | "connecting" | "away" | "online"} link */
  setLink(link) {
    this.link = link;
    this.deps.onChange();
  }

  /** @param {string} type @param {object} fields */
  dispatch(type, fields) {
    const event = /** @type {PhoneEvent} */ ({ type, at_ms: this.deps.now(), ...fields });
    const before = this.handset.job;
    /** @type {Effect[]} */
    let effects;
    [this.handset, effects] = step(this.handset, event);
    for (const effect of effects) this.perform(effect, before);
    this.updateHistory(before, event);
    this.deps.onChange();
  }

  /** @param {Effect} effect @param {Job | null} before */
  perform(effect, before) {
    const job = this.handset.job ?? before;
    if ("say" in effect) this.connection?.send(effect.say, effect.value);
    else if ("work" in effect) this.deps.runner.work(job?.task, effect.wall_ms);
    else if ("halt" in effect) this.deps.runner.halt();
    else if ("hand_in" in effect) this.deps.runner.upload(job?.task);
    else this.deps.drop(effect.drop);
  }

  /**
   * Add a history entry when a task is sent, fails or is dropped.
   * @param {Job | null} before
   * @param {PhoneEvent} event
   */
  updateHistory(before, event) {
    const now = this.handset.job;
    if (before !== null && now?.task !== before.task) {
      if (before.stage !== "ended" && this.hasBegun) this.record(before, "dropped", null);
      this.hasBegun = false;
    }
    if (event.type === "began") this.hasBegun = true;
    if (now?.stage === "ended" && before?.stage !== "ended") {
      const report = now.report;
      this.record(now, report?.reason ? "failed" : "sent", failureCode(report));
    }
  }

  /**
   * @param {Job} job
   * @param {HistoryEntry["outcome"]} outcome
   * @param {string | null} reason
   */
  record({ task, report }, outcome, reason) {
    const usage = report?.usage ?? {};
    const { runner } = this.deps;
    const { fetched } = runner;
    runner.fetched = 0;
    this.deps.record({
      id: `${task.task_id}#${task.attempt}`,
      title: task.env.ROUND_ID ?? task.task_id,
      model: experimentModel(task.env),
      atMs: this.deps.now(),
      outcome,
      reason,
      ...(reason !== null && { detail: (runner.privateCause ?? failureDetail(report)).slice(0, MAX_DETAIL_CHARS) }),
      progress: this.progress,
      bytes: usage.out_bytes ?? 0,
      fetched,
      isMasked: task.sum !== undefined,
      isPrivate: task.inputs.some(({ name }) => name === "private_model"),
      wallS: usage.wall_s ?? 0,
    });
  }
}
