// The client on which the page and other apps are built. Its public members are documented in web/client/index.d.ts.

import { sha256 } from "@noble/hashes/sha2.js";
import { purposes } from "virtual:guest-builds";

import { Datasets } from "./data/datasets.js";
import { predictInput, prepareSamples } from "./data/samples.js";
import { Engine } from "./guest/engine.js";
import { Predictor } from "./guest/predictor.js";
import { MediaLibrary } from "./media/library.js";
import { decodePhoto } from "./media/photo_files.js";
import { loadTokenizerLibrary } from "./media/pretrained_tokenizer.js";
import { Bridge } from "./phone/bridge.js";
import { describeState, describeStatus } from "./phone/client_status.js";
import { Consents } from "./phone/consents.js";
import { CRASH_NOTICE, CrashGuard } from "./phone/crash_guard.js";
import { Departures } from "./phone/departures.js";
import { detectIdentity } from "./phone/device_identity.js";
import { Enrollment } from "./phone/enrollment.js";
import { CHOICE_OF_KIND } from "./phone/invitation.js";
import { LocalModel } from "./phone/local_model.js";
import { downloadModel } from "./phone/model_download.js";
import { ModelFeed } from "./phone/model_feed.js";
import { loadKeys } from "./phone/secure_aggregation.js";
import { Sensors } from "./phone/sensors.js";
import { makeSession } from "./phone/session_factory.js";
import { TrainingEnd } from "./phone/training_end.js";
import { hex } from "./sums/bytes.js";
import { describeConsent } from "./ui/consent_text.js";
import { LEFT_OFFLINE, WIPE_FAILED } from "./ui/messages.js";

/** @import { RoostClient, Sample } from "../../client/index.js" */
/** @import { Session } from "./phone/session.js" */
/** @import { Store } from "./phone/store.js" */
/** @import { HistoryEntry } from "./types.js" */
/** @import { AppStatus } from "./ui/messages.js" */

/** @typedef {"status" | "data" | "model"} Subject */

const METERED_ENTRY = "allows metered";
const NOT_ENROLLED = "This browser is not enrolled. Call join() first.";

/** @implements {RoostClient} */
export class Client {
  /** @param {Store} store @param {string} appName @param {string} [bridgeUrl] by default, that of the invitation */
  constructor(store, appName, bridgeUrl) {
    this.store = store;
    this.appName = appName;
    this.events = new EventTarget();
    this.engine = new Engine();
    this.enrollment = new Enrollment(store, bridgeUrl);
    this.sensors = new Sensors(() => (this.session?.isAwake ? this.session.readSensors() : this.emit()));
    this.media = new MediaLibrary(store, decodePhoto, () => this.emit("data"), () => this.model.graph?.input);
    this.datasets = new Datasets(store, () => this.emit("data"), this.media);
    this.permissions = new Consents(store, purposes, (bytes) => hex(sha256(bytes)), () => this.emit("data"));
    this.crashGuard = new CrashGuard(localStorage);
    const readPreview = (/** @type {string} */ sha256) => this.engine.worker.use([{ sha256 }], (worker) => worker.preview(sha256)).catch(() => null);
    this.model = new LocalModel(store, readPreview, () => this.invitation?.model, () => this.emit("model"));
    this.predictor = new Predictor(this.engine.worker);
    const timers = { setTimer: setTimeout.bind(window), clearTimer: clearTimeout.bind(window) };
    this.feed = new ModelFeed({
      newest: () => new Bridge(this.requireCredentials()).feed(),
      missingBytes: (entry) => this.model.missingBytes(entry),
      download: () => downloadModel(this),
      isMetered: () => this.sensors.isMetered === true,
      ...timers,
      onChange: () => this.emit(),
    });
    this.trainingEnd = new TrainingEnd({ bridge: () => new Bridge(this.requireCredentials()), ...timers, onChange: () => this.emit() });
    this.departures = new Departures({
      storage: localStorage,
      leave: (credentials) => new Bridge(credentials).leave(),
      ...timers,
      onConfirmed: () => {
        if (this.notice === LEFT_OFFLINE) this.notice = "";
        this.emit();
      },
    });
    /** The phone's model and operating system. */
    this.identity = {};
    /** @type {Session | null} */
    this.session = null;
    /** Whether `train` is in effect, even if the page is hidden. */
    this.isTraining = false;
    /** @type {AppStatus["left"]} */
    this.left = null;
    /** The reason for a pause that the user did not request, or a warning about leaving. */
    this.notice = this.crashGuard.hasCrashed ? CRASH_NOTICE : "";
    /** @type {HistoryEntry[]} */
    this.history = [];
    /** @type {Promise<unknown>} */
    this.lastStep = Promise.resolve();
  }

  /** Load the stored state, run the self-test and follow the page's visibility. */
  async load() {
    await this.engine.check().catch(() => {}); // `join` and `train` repeat a failed test and report the reason
    await loadTokenizerLibrary().catch(() => {}); // a round may need it while offline
    await this.enrollment.load();
    await this.loadData();
    // Stored: 0.6.0, which recorded no removal. Only an app can add samples without having been enrolled.
    const wasEnrolled = this.history.length > 0 || (this.enrollment.fixedUrl !== undefined && this.datasets.storedChoices.length > 0);
    this.enrollment.isRemoved ||= this.enrollment.credentials === null && wasEnrolled;
    await this.sensors.init();
    this.identity = await detectIdentity(navigator);
    addEventListener("online", () => this.session?.reconnectNow());
    addEventListener("online", () => this.departures.send());
    this.departures.send();
    addEventListener("pagehide", () => {
      this.suspend();
      this.engine.worker.close(new Error("The page was closed.")); // Safari would cache it with its open transactions
    });
    addEventListener("pageshow", () => this.resume());
    document.addEventListener("visibilitychange", () => (document.hidden ? this.suspend() : this.resume()));
    return this;
  }

  async loadData() {
    const { kind, dataset } = this.invitation ?? {};
    this.history = await this.store.history();
    await this.datasets.load({ choice: kind && CHOICE_OF_KIND[kind], mount: dataset });
    await this.permissions.load();
    this.sensors.allowsMetered = (await this.store.get(METERED_ENTRY)) === true;
    await this.model.load();
  }

  /** @param {(subject: Subject) => void} listener */
  onChange(listener) {
    const forward = (/** @type {Event} */ event) => listener(/** @type {CustomEvent} */ (event).detail);
    this.events.addEventListener("change", forward);
    return () => this.events.removeEventListener("change", forward);
  }

  /** @param {Subject} subject @returns {void} */
  emit(subject = "status") {
    const { session } = this;
    if (subject === "data") this.datasets.releaseReplaced();
    if (subject === "data") session?.setData({ mounts: this.datasets.mountNames, terms: this.permissions.terms });
    this.feed.setIdle(this.invitation?.model !== undefined && session?.link === "online" && session.handset.job === null);
    const isIdle = session === null ? this.enrollment.credentials !== null : session.link === "online" && session.handset.job === null;
    this.trainingEnd.follow(isIdle ? this.history[0]?.model : undefined);
    this.events.dispatchEvent(new CustomEvent("change", { detail: subject }));
  }

  /** Run a step after the earlier ones, because an app may call again before a call has settled. @template T @param {() => Promise<T>} step */
  enqueue(step) {
    return (this.lastStep = this.lastStep.then(step, step));
  }

  requireCredentials() {
    if (this.enrollment.credentials === null) throw new Error(NOT_ENROLLED);
    return this.enrollment.credentials;
  }

  get invitation() {
    return this.enrollment.invitation;
  }

  join() {
    return this.enqueue(async () => {
      await this.engine.check();
      if (this.enrollment.credentials !== null) return;
      await this.enrollment.pair(this.datasets.storedChoices);
      [this.left, this.notice, this.history] = [null, "", []];
      await this.loadData();
    });
  }

  get samples() {
    return [...this.media.photos, ...this.media.texts].map((sample) => ({ ...sample }));
  }

  get sampleNotes() {
    return [...this.media.review("photos").findings, ...this.media.review("words").findings].map(({ text }) => text);
  }

  /** @param {Sample[]} samples */
  addSamples(samples) {
    return this.enqueue(async () => {
      const { media, invitation } = this;
      const storedKind = media.photos.length > 0 ? "image" : media.texts.length > 0 ? "text" : undefined;
      const { photos, texts } = await prepareSamples(samples, invitation?.kind ?? storedKind, invitation?.labels ?? []);
      await (photos.length > 0 ? media.addPhotos(photos) : media.addTexts(texts));
      if (samples.length > 0) await this.datasets.choose(photos.length > 0 ? "photos" : "words");
    });
  }

  /** @param {number[]} ids */
  deleteSamples(ids) {
    return this.media.delete([...this.media.photos, ...this.media.texts].filter(({ id }) => ids.includes(id)));
  }

  get hasEarlierSamples() {
    return this.enrollment.credentials !== null && this.datasets.isWithheld;
  }

  useEarlierSamples() {
    return this.datasets.releaseChosen();
  }

  get consents() {
    const { permissions, invitation, enrollment } = this;
    return enrollment.credentials === null ? [] : permissions.entries.map((entry) => describeConsent(entry, permissions.purposeOf(entry.subject), invitation));
  }

  /** @param {string} subject @param {boolean} isAllowed */
  setConsent(subject, isAllowed) {
    return this.permissions.decide(subject, isAllowed);
  }

  train() {
    [this.isTraining, this.notice] = [true, ""];
    return this.enqueue(async () => {
      await this.engine.check();
      this.session ??= makeSession(this, this.requireCredentials(), await loadKeys(this.store, Date.now()));
      this.resume();
    });
  }

  /** @param {boolean} isCharging */
  setCharging(isCharging) {
    this.sensors.setManualPower(isCharging, new Date());
  }

  /** @param {boolean} isAllowed */
  allowMeteredNetwork(isAllowed) {
    this.sensors.allowMetered(isAllowed);
    return this.store.set(METERED_ENTRY, isAllowed);
  }

  pause() {
    this.isTraining = false;
    this.session?.sleep();
    this.engine.worker.retire();
    this.emit();
  }

  /** Disconnect when the page is hidden, because iOS suspends it without warning. */
  suspend() {
    this.session?.sleep();
    this.sensors.setManualPower(null, new Date());
  }

  resume() {
    if (!this.isTraining || document.hidden) return;
    this.store.deleteExpired(Date.now());
    this.session?.start();
  }

  updateModel() {
    return this.feed.update();
  }

  /** @param {string | Blob} input */
  predict(input) {
    return this.enqueue(async () => {
      const { graph, stored } = this.model;
      if (graph === null) throw new Error(stored ? `Cannot run ${stored.uri}: it is not a converted model, or is no longer stored.` : "No model has arrived yet. Call updateModel(), or wait for a round.");
      await this.engine.check();
      return predictInput(graph.input, input, this.media.texts.map(({ text }) => text), (batch, isRaw) => this.predictor.predict(graph, batch, isRaw));
    });
  }

  leave() {
    this.notice = "";
    this.pause();
    return this.enqueue(async () => {
      const { credentials } = this.enrollment;
      if (credentials !== null && !(await this.departures.add(credentials))) this.notice = LEFT_OFFLINE;
      this.enrollment.forget();
      [this.session, this.history, this.left] = [null, [], "left"];
      this.media.generation++;
      this.engine.worker.close(new Error(NOT_ENROLLED));
      this.crashGuard.reset();
      this.emit(); // report the result now, because clearing storage may be slow or hang
      await this.store.clear().catch((cause) => Promise.reject(new Error(WIPE_FAILED, { cause })));
      this.left = "deleted";
      await this.loadData();
    });
  }

  async handleRemoval() {
    this.session = null;
    await this.enrollment.markRemoved();
    await this.store.deleteExpired(Infinity);
    this.pause();
  }

  get state() {
    return describeState(this);
  }

  get status() {
    return describeStatus(this);
  }
}
