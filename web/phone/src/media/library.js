// The phone's photos, texts and time series. They are stored as entered, and prepared for each task's model (PHONE-063).

import { checkStored } from "../data/stored_checks.js";
import { maxSamples } from "./data_folder.js";
import { measurePhotos, photoFolder } from "./image_samples.js";
import { UnsuitableDataError, readModelInput } from "./model_input.js";
import { measureSeries, reviewSeries, seriesFolder } from "./series_samples.js";
import { measureTexts, textFolder } from "./text_samples.js";

/** @import { Folder, PreparedSize } from "./data_folder.js" */
/** @import { Pixels } from "./image_samples.js" */
/** @import { ModelInput } from "./model_input.js" */
/** @import { Prepared, Series } from "./series_import.js" */
/** @import { Store } from "../phone/store.js" */
/** @import { Bytes, GuestFile } from "../types.js" */

/** @typedef {"photos" | "words" | "series"} MediaChoice */
/** @typedef {{ id: number, label: string, url: string }} Photo `url` is a data URL of a small, upright copy */
/** @typedef {{ id: number, label: string, text: string }} Text */
/** @typedef {{ photos: Omit<Photo, "id">[], texts: Omit<Text, "id">[] }} ExportedMedia */

export const MEDIA_CHOICES = ["photos", "words", "series"];
export const MAX_PHOTOS = 2000;
export const MAX_TEXT_CHARS = 2_000_000;
const MAX_PHOTO_CHARS = 70 * 2 ** 20; // leaves room for the texts and the table in an export
const MAX_TEXTS = 10_000;
const [PHOTO, TEXT] = ["photo ", "text "]; // key prefixes in the store

/** The data cannot be added; the message gives the reason. */
export class MediaError extends Error {}

/** @template Item @param {Item[]} items @param {(item: Item) => string} text */
const totalLength = (items, text) => items.reduce((sum, item) => sum + text(item).length, 0);

export class MediaLibrary {
  /**
   * @param {Pick<Store, "get" | "set" | "list" | "setMany">} store
   * @param {(photo: Photo) => Promise<Pixels>} decode
   * @param {() => void} onChange
   * @param {() => ModelInput | undefined} currentModel returns the phone's model, if one has arrived
   */
  constructor(store, decode, onChange, currentModel = () => undefined) {
    this.currentModel = currentModel;
    this.store = store;
    this.decode = decode;
    this.onChange = onChange;
    this.mount = "train";
    /** @type {Photo[]} */
    this.photos = [];
    /** @type {Text[]} */
    this.texts = [];
    /** @type {Series | Prepared | null} */
    this.series = null;
    this.nextId = 1;
    /** Changes when the phone leaves, so that an import in progress stores nothing more. */
    this.generation = 0;
    /** @type {{ key: string, source: unknown, folder: Folder } | null} the last prepared data */
    this.cached = null;
    /** @type {WeakMap<object, ReturnType<typeof reviewSeries>>} */
    this.reviews = new WeakMap();
  }

  async load() {
    const byId = (/** @type {{ id: number }} */ one, /** @type {{ id: number }} */ other) => one.id - other.id;
    this.photos = (await this.store.list(PHOTO)).sort(byId);
    this.texts = (await this.store.list(TEXT)).sort(byId);
    this.series = (await this.store.get("series")) ?? null;
    this.mount = (await this.store.get("media mount")) ?? "train";
    this.nextId = 1 + Math.max(this.photos.at(-1)?.id ?? 0, this.texts.at(-1)?.id ?? 0);
    this.cached = null;
  }

  /** @param {Omit<Photo, "id">[]} photos */
  async addPhotos(photos) {
    const all = [...this.photos, ...photos];
    if (all.length > MAX_PHOTOS || totalLength(all, ({ url }) => url) > MAX_PHOTO_CHARS) {
      throw new MediaError(`This page holds at most ${MAX_PHOTOS} photos, or ${MAX_PHOTO_CHARS / 2 ** 20} MB. Delete some first.`);
    }
    if (photos.length > 0) await this.checkPreparedSize((model) => measurePhotos(model, all));
    const added = await this.insert(PHOTO, photos);
    this.photos = [...this.photos, ...added];
    this.onChange();
  }

  /** @param {Omit<Text, "id">[]} texts */
  async addTexts(texts) {
    const all = [...this.texts, ...texts];
    if (all.length > MAX_TEXTS || totalLength(all, ({ text }) => text) > MAX_TEXT_CHARS) {
      throw new MediaError(`This page holds at most ${MAX_TEXTS} texts, or ${MAX_TEXT_CHARS / 1e6} million characters. Add less, or delete some first.`);
    }
    if (texts.length > 0) await this.checkPreparedSize((model) => measureTexts(model, all));
    const added = await this.insert(TEXT, texts);
    this.texts = [...this.texts, ...added];
    this.onChange();
  }

  /**
   * Throw MediaError if a round of the phone's model could not use all of the data (PHONE-097).
   * @param {(model: ModelInput) => PreparedSize | null | Promise<PreparedSize | null>} measure
   */
  async checkPreparedSize(measure) {
    const model = this.currentModel();
    try {
      const size = model && (await measure(model));
      if (!size || size.count <= maxSamples(size.sampleBytes)) return;
      throw new MediaError(`This page can train its model on at most ${maxSamples(size.sampleBytes)} ${size.noun}, and this would make ${size.count}. Add less, or delete some first.`);
    } catch (error) {
      if (!(error instanceof UnsuitableDataError)) throw error; // the data may be meant for another model
    }
  }

  /** @template {object} Item @param {string} prefix @param {Item[]} items */
  async insert(prefix, items) {
    const added = items.map((item) => ({ ...item, id: this.nextId++ }));
    await this.store.setMany(added.map((item) => [prefix + item.id, item]));
    return added;
  }

  /** Delete photos and texts. @param {(Photo | Text)[]} items */
  async delete(items) {
    await this.store.setMany(items.map((item) => [("url" in item ? PHOTO : TEXT) + item.id, undefined]));
    const deleted = new Set(items);
    this.photos = this.photos.filter((photo) => !deleted.has(photo));
    this.texts = this.texts.filter((text) => !deleted.has(text));
    this.cached = null;
    this.onChange();
  }

  /** Replace the series, or delete it. @param {Series | Prepared | null} series */
  async setSeries(series) {
    if (series !== null && "columns" in series) await this.checkPreparedSize((model) => measureSeries(model, series));
    await this.store.set("series", series ?? undefined);
    this.series = series;
    this.cached = null;
    this.onChange();
  }

  /** @param {string} mount */
  async setMount(mount) {
    await this.store.set("media mount", mount);
    this.mount = mount;
    this.onChange();
  }

  /** The photos and texts for an export, or null if there are none. @returns {ExportedMedia | null} */
  get exported() {
    if (this.photos.length + this.texts.length === 0) return null;
    return { photos: this.photos.map(({ label, url }) => ({ label, url })), texts: this.texts.map(({ label, text }) => ({ label, text })) };
  }

  /** Add an export's photos and texts, except those that are already here. @param {ExportedMedia} media */
  async merge({ photos, texts }) {
    const key = (/** @type {{ label: string, url?: string, text?: string }} */ { label, url, text }) => JSON.stringify([label, url, text]);
    const present = new Set([...this.photos, ...this.texts].map(key));
    await this.addPhotos(photos.filter((photo) => !present.has(key(photo))));
    await this.addTexts(texts.filter((text) => !present.has(key(text))));
  }

  /** Return the data of a choice, or null if there is none. Any change gives a new object. @param {MediaChoice} choice */
  source(choice) {
    const items = choice === "photos" ? this.photos : this.texts;
    return choice === "series" ? this.series : items.length > 0 ? items : null;
  }

  /** Return a preview of a choice's data and the findings about it, for the last model if there was one. @param {MediaChoice} choice */
  review(choice) {
    const source = this.source(choice);
    if (source === null || "files" in source) return { preview: "", findings: [] };
    const texts = choice === "words" ? this.texts.map(({ text }) => text) : [];
    const review = this.reviews.get(source) ?? ("columns" in source ? reviewSeries(source) : { preview: "", findings: checkStored({ texts }) });
    this.reviews.set(source, review);
    return this.cached?.source === source ? { ...review, findings: this.cached.folder.findings } : review;
  }

  /**
   * Return the mount's files for a model. Throw UnsuitableDataError if the data cannot train it.
   * @param {MediaChoice} choice
   * @param {Bytes | undefined} modelFile its header is enough
   * @returns {Promise<GuestFile[]>}
   */
  async files(choice, modelFile) {
    const source = this.source(choice);
    if (source === null) throw new UnsuitableDataError("this phone's data was deleted");
    if ("files" in source) return source.files;
    const model = modelFile === undefined ? null : readModelInput(modelFile);
    if (model === null) throw new UnsuitableDataError("this phone's data needs a model from `roost model init --torch`, of a version that this page can read");
    const key = JSON.stringify(model);
    if (this.cached?.key !== key || this.cached.source !== source) this.cached = { key, source, folder: await this.prepare(choice, model) };
    this.onChange(); // shows the findings
    return this.cached.folder.files;
  }

  /** @param {MediaChoice} choice @param {ModelInput} model */
  async prepare(choice, model) {
    if (choice === "photos") return photoFolder(model, this.photos, this.decode);
    return choice === "words" ? textFolder(model, this.texts) : seriesFolder(model, /** @type {Series} */ (this.series));
  }
}
