// The IndexedDB connection of the page or a Worker. Safari closes connections in the background, so it reopens (PHONE-095).

const NAME = "roost";
const VERSION = 1;
export const TABLES = ["own", "finished", "history", "files"];
const CONNECTION_ERRORS = ["InvalidStateError", "UnknownError", "AbortError"];
const MAX_RETRIES = 3;

/** Return the range of keys that start with a prefix. @param {string} prefix */
export const prefixRange = (prefix) => IDBKeyRange.bound(prefix, `${prefix}\uffff`);

/** @returns {Promise<IDBDatabase>} */
function connect() {
  return new Promise((resolve, reject) => {
    const request = indexedDB.open(NAME, VERSION);
    request.onupgradeneeded = () => {
      for (const name of TABLES) {
        const table = request.result.createObjectStore(name);
        if (name === "files") table.createIndex("used", "used");
      }
    };
    request.onsuccess = () => {
      request.result.onversionchange = () => request.result.close();
      resolve(request.result);
    };
    request.onerror = () => reject(request.error);
  });
}

export class Database {
  /** @param {IDBTransactionDurability} durability unless it is strict, a power failure can lose a completed write */
  constructor(durability) {
    this.durability = durability;
    /** @type {Promise<IDBDatabase> | null} */
    this.connection = null;
  }

  open() {
    return (this.connection ??= connect());
  }

  /**
   * Read large values by key. A Worker uses a cursor, because WebKit leaks the results of a terminated Worker's `get`.
   * @param {string} name the table
   * @param {IDBKeyRange | string} range
   * @returns {Promise<Map<IDBValidKey, any>>}
   */
  async entries(name, range) {
    const entries = new Map();
    const isPage = typeof document !== "undefined";
    const scan = (/** @type {IDBObjectStore} */ table) => {
      const request = table.openCursor(range);
      request.onsuccess = () => {
        if (request.result) entries.set(request.result.key, request.result.value);
        request.result?.continue();
      };
    };
    if (isPage) {
      for (const key of await this.transact(name, "readonly", (table) => table.getAllKeys(range))) {
        entries.set(key, await this.transact(name, "readonly", (table) => table.get(key)));
      }
    } else await this.transact(name, "readonly", scan, { hasCursor: true });
    return entries;
  }

  /**
   * Run a transaction, and repeat it on a new connection if this one was lost.
   *
   * It is committed as soon as its requests are queued. Safari caches a page after navigation, including its open
   * transactions, which would block the next page indefinitely.
   * @param {string | string[]} tables
   * @param {IDBTransactionMode} mode
   * @param {(...tables: IDBObjectStore[]) => IDBRequest<any> | void} makeRequests
   * @param {{ hasCursor?: boolean }} [options] a cursor needs the transaction to stay open
   * @returns {Promise<any>} the result of the request that `makeRequests` returns
   */
  async transact(tables, mode, makeRequests, { hasCursor = false } = {}) {
    for (let retries = 0; ; retries++) {
      const connection = this.open();
      try {
        const transaction = (await connection).transaction(tables, mode, { durability: this.durability });
        const request = makeRequests(...[tables].flat().map((name) => transaction.objectStore(name)));
        if (!hasCursor) transaction.commit();
        return await new Promise((resolve, reject) => {
          // Chromium delivers a large value after its transaction has completed.
          transaction.oncomplete = () => {
            if (request?.readyState === "pending") request.onsuccess = () => resolve(request.result);
            else resolve(request?.result);
          };
          transaction.onerror = ({ target }) => reject(/** @type {IDBRequest} */ (target).error);
          transaction.onabort = () => reject(transaction.error ?? new DOMException("the transaction was aborted", "AbortError"));
        });
      } catch (error) {
        if (retries === MAX_RETRIES || !CONNECTION_ERRORS.includes(/** @type {Error} */ (error)?.name)) throw error;
        if (this.connection === connection) this.connection = null;
        connection.then((lost) => lost.close(), () => {});
      }
    }
  }
}
