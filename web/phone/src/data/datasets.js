// The phone's datasets: drawings, a table, the demo and its media library. Guests can read only the selected one.

import { MEDIA_CHOICES } from "../media/library.js";
import { mergeDrawings } from "./export_format.js";
import { DEMO } from "./demo.js";
import { samplesOf } from "./digits.js";
import { schemaFiles, arrayFiles } from "./npy.js";

/** @import { LocalData } from "./export_format.js" */
/** @import { MediaChoice, MediaLibrary } from "../media/library.js" */
/** @import { MountSource, NamedBytes, Samples } from "../types.js" */

export const MOUNT = "train";
export const MODEL_INPUTS = ["model", "private_model"]; // file names used by round tasks
export const EARLIER_ENTRY = "earlier samples";
const PIXELS = 64;

/** @typedef {"demo" | "draw" | "csv" | MediaChoice} Choice */
/** @typedef {{ pixels: number[], label: number }} Drawing */
/** @typedef {{ file: string, mount: string, label: string, samples: Samples, notes?: string[] }} CsvData */

/** @returns {Drawing[]} */
function demoDrawings() {
  const bytes = Uint8Array.from(atob(DEMO), (sign) => sign.charCodeAt(0));
  const drawings = [];
  for (let at = 0; at < bytes.length; at += PIXELS + 1) {
    drawings.push({ label: bytes[at], pixels: [...bytes.subarray(at + 1, at + 1 + PIXELS)] });
  }
  return drawings;
}

export class Datasets {
  /**
   * @param {{ get: (name: string) => Promise<any>, set: (name: string, value: any) => Promise<void> }} store
   * @param {() => void} onChange
   * @param {MediaLibrary} [media]
   */
  constructor(store, onChange, media) {
    this.media = media;
    this.store = store;
    this.onChange = onChange;
    /** @type {Choice | null} null until the user or the invitation selects data */
    this.choice = null;
    /** @type {{ choice?: Choice, mount?: string }} the data and the mount name that the invitation asks for */
    this.requested = {};
    /** @type {Drawing[]} */
    this.drawings = [];
    /** @type {CsvData | null} */
    this.csv = null;
    /** @type {Map<Choice, object | null>} the data of an earlier enrollment, which tasks cannot read yet (PHONE-107) */
    this.earlier = new Map();
  }

  /** @param {Datasets["requested"]} requested */
  async load(requested = {}) {
    this.earlier = new Map();
    this.requested = { ...requested, mount: requested.mount ?? (requested.choice && MOUNT) };
    this.choice = requested.choice ?? (await this.store.get("choice")) ?? null;
    this.drawings = (await this.store.get("drawings")) ?? [];
    this.csv = (await this.store.get("csv")) ?? null;
    await this.media?.load();
    /** @type {Choice[]} */
    const earlier = (await this.store.get(EARLIER_ENTRY)) ?? [];
    this.earlier = new Map(earlier.filter((choice) => this.sourceOf(choice)).map((choice) => [choice, this.sourceOf(choice)]));
  }

  /** Return the owner's data of a choice, or null if there is none. @param {Choice} choice @returns {object | null} */
  sourceOf(choice) {
    if (choice === "demo") return null;
    if (choice === "draw") return this.drawings.length > 0 ? this.drawings : null;
    return choice === "csv" ? this.csv : (this.media?.source(choice) ?? null);
  }

  /** The choices for which the owner has stored data. */
  get storedChoices() {
    return /** @type {Choice[]} */ (["draw", "csv", ...MEDIA_CHOICES]).filter((choice) => this.sourceOf(choice) !== null);
  }

  /** Whether the selected data is from an earlier enrollment, and awaits the owner's answer. */
  get isWithheld() {
    return this.choice !== null && this.earlier.has(this.choice);
  }

  /** Let tasks read the selected data of an earlier enrollment. */
  async releaseChosen() {
    if (this.choice === null || !this.earlier.delete(this.choice)) return;
    this.onChange();
    await this.store.set(EARLIER_ENTRY, [...this.earlier.keys()]);
  }

  /** Stop withholding a choice whose earlier data is gone. A list that merely changed may still hold some. */
  releaseReplaced() {
    const replaced = [...this.earlier].filter(([choice, source]) => this.sourceOf(choice) !== source && !Array.isArray(this.sourceOf(choice)));
    for (const [choice] of replaced) this.earlier.delete(choice);
    if (replaced.length > 0) this.store.set(EARLIER_ENTRY, [...this.earlier.keys()]).catch(() => {}); // at worst, the page asks again
  }

  /** Delete the selected data. */
  async deleteChosen() {
    const { choice, media } = this;
    if (choice === "draw") await this.setDrawings([]);
    else if (choice === "csv") await this.setCsv(null);
    else if (choice === "series") await media?.setSeries(null);
    else if (choice === "photos" || choice === "words") await media?.delete(choice === "photos" ? media.photos : media.texts);
  }

  /** @param {Choice} choice */
  async choose(choice) {
    this.choice = choice;
    this.onChange(); // update the UI without waiting for storage
    await this.store.set("choice", choice);
  }

  /** @param {Drawing[]} drawings */
  async setDrawings(drawings) {
    this.drawings = drawings;
    this.onChange();
    await this.store.set("drawings", drawings);
  }

  /** Store or delete the table. If it does not fit in storage, the previous one is retained. @param {CsvData | null} csv */
  async setCsv(csv) {
    await this.store.set("csv", csv ?? undefined);
    this.csv = csv;
    this.onChange();
  }

  /** The data that exists only on this phone. @returns {LocalData} */
  get localData() {
    const { choice, drawings, csv } = this;
    const media = this.media?.exported;
    return { choice: choice ?? "draw", drawings, csv, ...(media && { media }) };
  }

  /**
   * Import an export: merge its drawings, photos and texts, and replace the current table with its table.
   * @param {LocalData} copy
   */
  async add({ choice, drawings, csv, media }) {
    if (csv !== null) await this.setCsv(csv); // before the drawings, which cannot exceed the quota
    if (media !== undefined) await this.media?.merge(media);
    await this.setDrawings(mergeDrawings(this.drawings, drawings));
    if (this.requested.choice === undefined && (this.choice ?? "demo") === "demo") await this.choose(choice);
  }

  /** The selection if it is photos, text or a series, otherwise null. */
  get mediaChoice() {
    return MEDIA_CHOICES.includes(this.choice ?? "") ? /** @type {MediaChoice} */ (this.choice) : null;
  }

  /** The selected digits or table, or null if there are none. @returns {{ mount: string, samples: Samples, label?: string } | null} */
  get chosen() {
    if (this.choice === null || this.mediaChoice !== null) return null;
    if (this.choice === "csv") return this.csv;
    const drawings = this.choice === "demo" ? demoDrawings() : this.drawings;
    return drawings.length === 0 ? null : { mount: MOUNT, samples: samplesOf(drawings) };
  }

  /** @returns {string[]} */
  get mountNames() {
    const { chosen } = this;
    return chosen === null || this.isWithheld ? this.mounts.map(({ name }) => name) : [this.requested.mount ?? chosen.mount];
  }

  /** The selected dataset as mount files. @returns {MountSource[]} */
  get mounts() {
    if (this.isWithheld) return [];
    const { chosen, media, mediaChoice } = this;
    if (mediaChoice !== null && media?.source(mediaChoice)) {
      const prepare = (/** @type {NamedBytes[]} */ inputs) => media.files(mediaChoice, inputs.find(({ name }) => MODEL_INPUTS.includes(name))?.bytes);
      return [{ name: this.requested.mount ?? media.mount, prepare }];
    }
    if (chosen === null) return [];
    const { mount, samples, label = "" } = chosen;
    return [{ name: this.requested.mount ?? mount, files: [...arrayFiles(samples), ...schemaFiles(samples, label)] }];
  }
}
