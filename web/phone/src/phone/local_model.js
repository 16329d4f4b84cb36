// The model that this phone can run on its user's input (PHONE-064): that of its last task, or a newer version.

import { MODEL_INPUTS } from "../data/datasets.js";
import { applyUpdate, extractModelFile, readModel } from "../data/inference.js";
import { readModelInput } from "../media/model_input.js";

/** @import { Network } from "../data/inference.js" */
/** @import { ModelInput } from "../media/model_input.js" */
/** @import { Bytes, NamedBytes, PhoneFile, PhoneTask } from "../types.js" */
/** @import { Store } from "./store.js" */

/** @typedef {{ input: ModelInput, sha256: string, guest: Bytes }} GraphModel */
/** @typedef {{ uri: string, sha256: string, learned?: Uint8Array | null, isMeasured?: boolean, guest?: Bytes }} StoredModel */

const UPDATE = "update"; // the output of round tasks

export class LocalModel {
  /**
   * @param {Pick<Store, "get" | "set" | "files">} store
   * @param {(sha256: string) => Promise<Bytes | null>} readPreview returns a small file, or the header of a large one
   * @param {() => string | undefined} invitedName returns the name of the invitation's model, which no other may replace
   * @param {() => void} onChange
   */
  constructor(store, readPreview, invitedName, onChange) {
    this.readPreview = readPreview;
    this.invitedName = invitedName;
    this.store = store;
    this.onChange = onChange;
    /** @type {StoredModel | null} */
    this.stored = null;
    /** @type {Network | null} */
    this.network = null;
    /** @type {GraphModel | null} */
    this.graph = null;
    /** Whether `network` includes this phone's last update. */
    this.isOwn = false;
    /** The digest of the last graph model that a task received. */
    this.graphDigest = "";
    /** @type {{ sha256: string, bytes: Bytes } | null} the preview of the last download, which saves opening the file again */
    this.received = null;
  }

  async load() {
    /** @type {StoredModel | null} */
    const stored = (await this.store.get("model")) ?? null;
    const file = stored && (this.received?.sha256 === stored.sha256 ? this.received.bytes : await this.readPreview(stored.sha256));
    const base = file ? readModel(file) : null;
    const trained = base && stored?.learned ? applyUpdate(base, stored.learned) : null;
    const input = file && readModelInput(file);
    this.graph = input && stored.guest ? { input, sha256: stored.sha256, guest: stored.guest } : null;
    [this.stored, this.network, this.isOwn] = [stored, trained ?? base, trained !== null];
    this.onChange();
  }

  /** @param {StoredModel} model */
  async save(model) {
    const name = this.invitedName();
    if (name !== undefined && !model.uri.replace(/_v\d+$/, "").endsWith(`/${name}`)) return;
    await this.store.set("model", model);
    await this.load();
  }

  /**
   * Store a round's graph model and the guest that can run it. They are usable even if this phone has no data for them.
   * @param {PhoneTask} task
   * @param {Bytes} guest
   * @param {NamedBytes[]} files the previews of the task's inputs
   */
  async recordGraph({ env, inputs, args }, guest, files) {
    const index = inputs.findIndex(({ name }) => MODEL_INPUTS.includes(name));
    if (index < 0) return;
    const [{ sha256 }, { bytes }] = [inputs[index], files[index]];
    this.received = { sha256, bytes };
    if (readModelInput(bytes) === null) return;
    this.graphDigest = sha256;
    if (env.MODEL_URI !== undefined) await this.save({ uri: env.MODEL_URI, sha256, isMeasured: args[0] === "evaluate", guest });
  }

  /** Store a finished task's model and local update. @param {PhoneTask} task @param {NamedBytes[]} outputs */
  async recordTask({ env, inputs, args }, outputs) {
    const model = inputs.find(({ name }) => MODEL_INPUTS.includes(name));
    if (model === undefined || model.sha256 === this.graphDigest) return;
    const isFullModel = (env.UPDATE_TYPE ?? "F32") === "F32"; // other types are deltas or masked
    const update = isFullModel ? outputs.find(({ name }) => name === UPDATE)?.bytes : undefined;
    const learned = update === undefined ? null : extractModelFile(update);
    await this.save({ uri: env.MODEL_URI ?? "", sha256: model.sha256, learned, isMeasured: args[0] === "evaluate" });
  }

  /** Return the size of a version's download, or null if it is the stored version. @param {PhoneFile} file */
  async missingBytes(file) {
    const isCurrent = file.sha256 === this.stored?.sha256;
    if (isCurrent && (this.graph ?? this.network) !== null) return null;
    const missing = await this.store.files.missingBytes(file);
    return isCurrent && missing === 0 ? null : missing;
  }
}
