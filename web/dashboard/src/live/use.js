// What the page's parts have in common: data that stays fresh, and time that passes.

import { useCallback, useEffect, useRef, useState } from "preact/hooks";

import { now, read } from "./api.js";
import { Changes } from "./changes.js";

/** @import { Change, Now, Read } from "../types.js" */
/** @typedef {(change: Change) => boolean} Concerns */

/** @type {Read<any>} */
const UNREAD = { path: null, data: null, problem: "", status: 200 };
const GATHER_MS = 700;
/** What is long is asked for seldom: so many characters a millisecond. */
const PACE = 100;

export const changes = new Changes();

/** Whether changes arrive as they happen. */
export function useLive() {
  const [isLive, setLive] = useState(changes.isLive);
  useEffect(() => {
    changes.watchers.add(setLive);
    return () => void changes.watchers.delete(setLive);
  }, []);
  return isLive;
}

/** One address of the service, read once for all parts that show it. */
class Reading {
  /** @param {string} path */
  constructor(path) {
    this.path = path;
    /** @type {Read<any>} */
    this.found = UNREAD;
    /** @type {Set<{ concerns: Concerns, show: (found: Read<any>) => void }>} */
    this.readers = new Set();
    this.isBusy = this.isStale = false;
    this.text = "";
    this.end = changes.follow((change) => (change === null || [...this.readers].some(({ concerns }) => concerns(change))) && this.refresh());
  }

  /** Read it again, but not more often than is pleasant. */
  async refresh() {
    this.isStale = true;
    if (this.isBusy || this.readers.size === 0) return;
    [this.isBusy, this.isStale] = [true, false];
    const [text, refused] = await read(this.path).then((said) => [said, null], (error) => ["", error]);
    if (refused !== null || text !== this.text) { // what says the same is not drawn again
      const { message: problem = "", status = refused ? 0 : 200 } = refused ?? {};
      const kept = status === 404 ? null : this.found.data;
      this.found = { path: this.path, data: refused ? kept : JSON.parse(text), problem, status };
      for (const { show } of this.readers) show(this.found);
    }
    this.text = text;
    setTimeout(() => {
      this.isBusy = false;
      if (this.isStale) this.refresh();
    }, Math.max(GATHER_MS, text.length / PACE));
  }
}

/** @type {Map<string, Reading>} */
const readings = new Map();

/** Changes of things of these kinds. @param {...string} kinds @returns {Concerns} */
export const of = (...kinds) => ({ kind }) => kinds.includes(kind);

/**
 * Read something, and again when a change concerns it. What was read stays while the service is away,
 * and until something else has been read in its place.
 * @param {string | null} path below /api/v1; null: nothing
 * @param {Concerns} [concerns]
 * @returns {Read<any>}
 */
export function useData(path, concerns = of()) {
  const [found, show] = useState(readings.get(path ?? "")?.found ?? UNREAD);
  const isOurs = useRef(concerns);
  isOurs.current = concerns;
  useEffect(() => {
    if (path === null) return undefined;
    const isNew = !readings.has(path);
    const reading = readings.get(path) ?? new Reading(path);
    const reader = { concerns: (/** @type {Change} */ change) => isOurs.current(change), show };
    readings.set(path, reading);
    reading.readers.add(reader);
    if (reading.found !== UNREAD) show(reading.found);
    if (isNew && changes.hasBegun) reading.refresh();
    return () => {
      reading.readers.delete(reader);
      if (reading.readers.size > 0) return;
      reading.end();
      readings.delete(path);
    };
  }, [path]);
  return path === null ? UNREAD : found;
}

/** Whether whoever looks may also give orders. */
export const useMayOrder = () => /** @type {boolean} */ (useData("session").data?.may_order ?? false);

/** What runs, and what needs attention. @returns {Read<Now>} */
export const useNow = () => useData("now", () => true);

/** Unix seconds of the service, every so often. @param {number} every in ms; 0: it stands still */
export function useClock(every) {
  const [time, setTime] = useState(now);
  useEffect(() => {
    if (every === 0) return undefined;
    const timer = setInterval(() => setTime(now()), every);
    return () => clearInterval(timer);
  }, [every]);
  return time;
}

/**
 * Do something that may be refused; say so, and whether it is under way.
 * @returns {{ isBusy: boolean, problem: string, run: (act: () => Promise<unknown>) => Promise<boolean> }}
 */
export function useOrder() {
  const [state, setState] = useState({ isBusy: false, problem: "" });
  const run = useCallback(async (/** @type {() => Promise<unknown>} */ act) => {
    setState({ isBusy: true, problem: "" });
    const problem = await act().then(() => "", ({ message }) => message);
    setState({ isBusy: false, problem });
    return problem === "";
  }, []);
  return { ...state, run };
}
