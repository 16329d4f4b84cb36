// IndexedDB storage for credentials, datasets, unsent results, files by digest, and history. This is the only copy, and
// Safari may evict it (persistence.js).

import { concat } from "../guest/output.js";
import { ChunkStore } from "./chunk_store.js";
import { Database, TABLES, prefixRange } from "./database.js";
import { Files } from "./files.js";

/** @import { HistoryEntry, NamedBytes, StoredResult, AttemptKey } from "../types.js" */

const DERIVED = "derived";
/** The entries that hold one sample, and those that hold a whole dataset, which any write may shorten. */
const [SAMPLE, REPLACED_DATA] = [/^(photo|text) /, ["series", "csv", "drawings"]];
const HISTORY_MAX = 100;
// Marks a pending wipe. It is in localStorage because that API is synchronous.
const WIPE_PENDING = "roost-forgetting";

/** @param {AttemptKey} key */
const attemptId = (key) => key.join("#");

/**
 * Open the database and finish any interrupted wipe.
 * @returns {Promise<Store>}
 */
export async function openStore() {
  const store = new Store(new Database("strict"));
  await store.database.open();
  await store.finishPendingWipe();
  return store;
}

/** The page's database. Promises resolve once the data is on disk. */
export class Store {
  /** @param {Database} database */
  constructor(database) {
    this.database = database;
    /** The number of writes since the page loaded that may have deleted samples. */
    this.deletions = 0;
    this.files = new ChunkStore(database);
  }

  /**
   * Read a stored value, such as the credentials, a dataset or a setting.
   * @param {string} name
   * @returns {Promise<any>} undefined if it is not there
   */
  get(name) {
    return this.database.transact("own", "readonly", (table) => table.get(name));
  }

  /** @param {string} name @param {any} value undefined deletes the entry */
  set(name, value) {
    return this.setMany([[name, value]]);
  }

  /** Return the values whose names start with a prefix. @param {string} prefix @returns {Promise<any[]>} */
  list(prefix) {
    return this.database.transact("own", "readonly", (table) => table.getAll(prefixRange(prefix)));
  }

  /** Write several values atomically. @param {[name: string, value: any][]} entries undefined deletes an entry */
  async setMany(entries) {
    const deletesData = entries.some(([name, value]) => REPLACED_DATA.includes(name) || (value === undefined && SAMPLE.test(name)));
    if (deletesData) this.deletions += 1;
    await this.database.transact("own", "readwrite", (table) => {
      for (const [name, value] of entries) {
        if (value === undefined) table.delete(name);
        else table.put(value, name);
      }
      if (deletesData) table.delete(DERIVED); // PHONE-092
    });
  }

  /**
   * Bind a key to a value on first use, and return whether the value matches that binding. Bindings last until the
   * page's storage is wiped, which also deletes the phone's keys.
   * @param {string} key
   * @param {string} value
   * @returns {Promise<boolean>}
   */
  async bindOnce(key, value) {
    const name = `once ${key}`;
    try {
      await this.database.transact("own", "readwrite", (table) => table.add(value, name));
      return true;
    } catch (error) {
      if (!(error instanceof DOMException) || error.name !== "ConstraintError") throw error;
      return (await this.get(name)) === value;
    }
  }

  /** @param {AttemptKey} key @returns {Promise<StoredResult | undefined>} */
  getResult(key) {
    return this.database.transact("finished", "readonly", (table) => table.get(attemptId(key)));
  }

  /** @param {AttemptKey} key @param {StoredResult} result */
  async saveResult(key, result) {
    await this.database.transact("finished", "readwrite", (table) => table.put(result, attemptId(key)));
  }

  /** @param {AttemptKey} key */
  async deleteResult(key) {
    await this.database.transact("finished", "readwrite", (table) => table.delete(attemptId(key)));
  }

  /**
   * Delete results whose deadline has passed. Others are retained even if unassigned, because a restarted bridge
   * initially assigns no task.
   * @param {number} atMs
   */
  async deleteExpired(atMs) {
    const names = await this.database.transact("finished", "readonly", (table) => table.getAllKeys());
    for (const name of names) {
      const { untilMs } = await this.database.transact("finished", "readonly", (table) => table.get(name));
      if (untilMs <= atMs) await this.database.transact("finished", "readwrite", (table) => table.delete(name));
    }
  }

  /**
   * Return the files that a guest left in /cache, if the last guest to leave any had this key.
   * @param {string} key
   * @returns {Promise<NamedBytes[]>}
   */
  async derived(key) {
    const stored = await this.get(DERIVED).catch(() => undefined);
    return stored?.key === key ? stored.files : [];
  }

  /**
   * Store a guest's /cache, unless data was deleted while it ran.
   * @param {string} key
   * @param {NamedBytes[]} files
   * @param {number} deletions the value of `deletions` before the guest's data was read
   */
  async saveDerived(key, files, deletions) {
    if (deletions === this.deletions) await this.set(DERIVED, { key, files });
  }

  /** Return a small stored file, such as a sum's plan, or undefined. Only Workers read models. @param {string} sha256 */
  file(sha256) {
    return new Files(this.files).open(sha256).then(concat, () => undefined);
  }

  /** @returns {Promise<HistoryEntry[]>} newest first */
  async history() {
    const entries = await this.database.transact("history", "readonly", (table) => table.getAll());
    return entries.sort((/** @type {HistoryEntry} */ one, /** @type {HistoryEntry} */ other) => other.atMs - one.atMs);
  }

  /** @param {HistoryEntry} entry */
  async addHistoryEntry(entry) {
    await this.database.transact("history", "readwrite", (table) => table.put(entry, entry.id));
    for (const { id } of (await this.history()).slice(HISTORY_MAX)) {
      await this.database.transact("history", "readwrite", (table) => table.delete(id));
    }
  }

  /** Remove the models' names from the history, because the next site knows nothing about their experiments. */
  async forgetExperiments() {
    const entries = await this.history();
    await this.database.transact("history", "readwrite", (table) => entries.forEach((entry) => table.put({ ...entry, model: undefined }, entry.id)));
  }

  /** Wipe all stored data. If interrupted, the wipe is finished on the next page load. */
  async clear() {
    this.deletions += 1;
    localStorage.setItem(WIPE_PENDING, "yes");
    // Use one transaction, started now, so that later writes survive.
    await this.database.transact(TABLES, "readwrite", (...tables) => tables.forEach((table) => table.clear()));
    localStorage.removeItem(WIPE_PENDING);
  }

  /** Finish an interrupted wipe, if there is one. */
  async finishPendingWipe() {
    if (localStorage.getItem(WIPE_PENDING) !== null) await this.clear();
  }
}
