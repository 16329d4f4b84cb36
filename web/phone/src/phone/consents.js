// The owner's consent: which guests may read this phone's samples (PHONE-100).

import { TaskError } from "./errors.js";

/** @import { Admission, Bytes, ConsentEntry, EndEvent, PhoneTerms, Purpose } from "../types.js" */
/** @import { Store } from "./store.js" */

export const CONSENTS_ENTRY = "consents";
export const DIGEST_SCHEME = "sha256:";
const PURPOSES_VARIABLE = "ROOST_PURPOSES";
const MAX_PENDING = 16;
/** The number of subjects that fit in the phone's state. */
const MAX_LISTED = 64;
const EXIT_REFUSED = 77;

/**
 * Return a guest's environment, in which only the phone states the purposes.
 * @param {Record<string, string>} env the task's
 * @param {string | null} purposes null if no purpose limits the guest
 */
export function withPurposes(env, purposes) {
  // A name with "=" would also define the variable.
  const requested = Object.entries(env).filter(([name]) => name.split("=")[0] !== PURPOSES_VARIABLE);
  return Object.fromEntries(purposes === null ? requested : [[PURPOSES_VARIABLE, purposes], ...requested]);
}

export class Consents {
  /**
   * @param {Pick<Store, "get" | "set">} store
   * @param {Purpose[]} catalog the purposes of the release that built this page
   * @param {(bytes: Bytes) => string} digestOf
   * @param {() => void} onChange
   */
  constructor(store, catalog, digestOf, onChange) {
    this.store = store;
    this.catalog = catalog;
    this.digestOf = digestOf;
    this.onChange = onChange;
    /** @type {ConsentEntry[]} the requests of this enrollment, newest first */
    this.entries = [];
  }

  async load() {
    /** @type {ConsentEntry[]} */
    const stored = (await this.store.get(CONSENTS_ENTRY)) ?? [];
    // A purpose whose level has risen sends something new, which the owner has not allowed.
    this.entries = stored.filter(({ subject, state, level = 0 }) => state !== "approved" || level >= (this.purposeOf(subject)?.level ?? 0));
  }

  /** @param {string} subject */
  purposeOf(subject) {
    return this.catalog.find(({ name }) => name === subject);
  }

  /** @param {string} subject */
  stateOf(subject) {
    return this.entries.find((entry) => entry.subject === subject)?.state;
  }

  get allowedPurposes() {
    return this.catalog.filter(({ name, isDefault }) => isDefault || this.stateOf(name) === "approved");
  }

  /** The terms for the phone's state. @returns {PhoneTerms} */
  get terms() {
    const [listed, purposes] = [this.entries.slice(0, MAX_LISTED), this.allowedPurposes];
    const approved = listed.filter(({ subject, state }) => state === "approved" && subject.startsWith(DIGEST_SCHEME));
    return {
      readers: [...new Set([...purposes.map(({ digest }) => digest), ...approved.map(({ subject }) => subject.slice(DIGEST_SCHEME.length))])],
      purposes: Object.fromEntries(purposes.map(({ name, level }) => [name, level])),
      consents: Object.fromEntries(listed.map(({ subject, state }) => [subject, state])),
    };
  }

  /**
   * Ask the owner, unless the subject needs no answer or has one.
   * @param {string} requested a purpose's name or `sha256:HEX`
   * @param {string} [label] the requester's description
   */
  request(requested, label) {
    const purpose = this.catalog.find(({ name, digest }) => requested === name || requested === DIGEST_SCHEME + digest);
    if (purpose ? purpose.isDefault : !requested.startsWith(DIGEST_SCHEME)) return;
    const subject = purpose?.name ?? requested;
    const index = this.entries.findIndex((entry) => entry.subject === subject);
    if (index >= 0 && index < MAX_LISTED) return;
    const entry = this.entries[index] ?? { subject, state: "pending", ...(label && { label }) };
    const entries = [entry, ...this.entries.filter((other) => other !== entry)];
    const expired = entries.filter(({ state }) => state === "pending").slice(MAX_PENDING);
    this.save(entries.filter((other) => !expired.includes(other))).catch(() => {}); // the next request asks again
  }

  /** Record the owner's answer to a request, or withdraw an earlier consent. @param {string} subject @param {boolean} isAllowed */
  async decide(subject, isAllowed) {
    const entry = this.entries.find((other) => other.subject === subject);
    if (entry === undefined) throw new Error(`Nobody has requested ${subject}. Pass a subject from \`consents\`.`);
    const refusal = entry.state === "approved" || entry.state === "withdrawn" ? "withdrawn" : "rejected";
    const level = this.purposeOf(subject)?.level;
    /** @type {ConsentEntry} */
    const decided = { ...entry, state: isAllowed ? "approved" : refusal, ...(level && { level }) };
    await this.save(this.entries.map((other) => (other === entry ? decided : other)));
  }

  /** @param {ConsentEntry[]} entries */
  async save(entries) {
    this.entries = entries;
    this.onChange(); // a withdrawal must not wait for storage
    await this.store.set(CONSENTS_ENTRY, entries);
  }

  /**
   * Decide whether a guest may read the samples. If it may not, ask the owner and throw TaskError.
   * @param {Bytes} image the bytes that would run
   * @param {Record<string, string>} env the task's, which may select one of a guest's purposes
   * @returns {Admission}
   */
  admit(image, env) {
    const digest = this.digestOf(image);
    const own = this.catalog.filter((purpose) => purpose.digest === digest);
    if (own.length === 0) {
      const subject = DIGEST_SCHEME + digest;
      if (this.stateOf(subject) !== "approved") throw this.refuse(subject);
      return { purposes: null, agreed: [subject] };
    }
    const allowed = this.allowedPurposes.filter((purpose) => own.includes(purpose));
    if (allowed.length === 0) throw this.refuse((own.find(({ name }) => name === env.ROOST_PURPOSE) ?? own[0]).name);
    return {
      purposes: allowed.map(({ name, level }) => `${name}:${level}`).join(","),
      agreed: allowed.filter(({ isDefault }) => !isDefault).map(({ name }) => name),
    };
  }

  /** Ask the owner and throw TaskError if one of Roost's guests ended because it lacked a purpose. @param {EndEvent} end */
  checkEnd({ exit_code, stderr_tail = "" }) {
    const purpose = exit_code === EXIT_REFUSED ? this.purposeOf(/\[needs (\S+)\]\s*$/.exec(stderr_tail)?.[1] ?? "") : undefined;
    if (purpose && !purpose.isDefault) throw this.refuse(purpose.name);
  }

  /** Return the refusal for a run that relied on a consent which no longer holds, or null. @param {string[]} [agreed] */
  findWithdrawal(agreed = []) {
    const subject = agreed.find((name) => this.stateOf(name) !== "approved");
    return subject === undefined ? null : this.refuse(subject);
  }

  /** Ask the owner about a subject, and return the error that refuses its task. @param {string} subject */
  refuse(subject) {
    this.request(subject);
    const name = this.purposeOf(subject)?.title ?? `the guest ${subject}`;
    const state = this.stateOf(subject);
    if (state === "withdrawn" || state === "rejected") {
      return new TaskError("data_refused", `the phone's owner ${state === "withdrawn" ? "withdrew" : "refused"} consent for ${name}`, "consent_withdrawn");
    }
    return new TaskError("data_refused", `the phone's owner has not allowed ${name} yet; ask the owner to tap Allow on the phone's page, then try again`, "needs_consent");
  }
}
