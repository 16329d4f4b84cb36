// The phone's invitation and credentials.

import { EARLIER_ENTRY } from "../data/datasets.js";
import { CONSENTS_ENTRY } from "./consents.js";
import { RequestRejectedError } from "./errors.js";
import { parseDetails, parseToken } from "./invitation.js";
import { pair, request } from "./request.js";

/** @import { Invitation } from "../../../client/index.js" */
/** @import { Credentials } from "../types.js" */
/** @import { Store } from "./store.js" */

/** @param {string} url @param {string} token */
async function fetchDetails(url, token) {
  const response = await request(`${url}/invitation`, { method: "POST", body: JSON.stringify({ token }) });
  return parseDetails((await response.json()).details);
}

export class Enrollment {
  /** @param {Store} store @param {string} [fixedUrl] the only bridge to use; by default, that of the invitation */
  constructor(store, fixedUrl) {
    this.store = store;
    this.fixedUrl = fixedUrl;
    /** @type {Credentials | null} */
    this.credentials = null;
    /** @type {Invitation | null} */
    this.invitation = null;
    /** @type {{ url: string, token: string, isRead: boolean } | null} the unused invitation */
    this.pending = null;
    /** Whether the site ended the last enrollment, whose data is still stored. */
    this.isRemoved = false;
  }

  async load() {
    const stored = await this.store.get("who");
    this.isRemoved = (await this.store.get("removed")) === true;
    if (stored === undefined) return;
    // Stored: 0.2.0
    // Earlier pages stored no URL, and offered the demo data by default. Their phones continue to offer it.
    if (stored.url === undefined && (await this.store.get("choice")) === undefined) await this.store.set("choice", "demo");
    this.credentials = { ...stored, url: this.fixedUrl ?? stored.url };
    this.invitation = (await this.store.get("invitation")) ?? null;
  }

  /** Read the invitation of a link, unless the phone is enrolled with its bridge. @param {string} link */
  async useLink(link) {
    const token = parseToken(link);
    const url = this.fixedUrl ?? /^(https?:\/\/[^#?\s]+?)\/?[#?]/.exec(link.trim())?.[1];
    if (token === null || url === undefined) throw new Error("This is not an invitation link. A valid link ends in #t= followed by a token.");
    if (this.credentials?.url === url) return;
    if (this.credentials !== null) throw new Error(`This browser is enrolled at ${this.credentials.url}. Call open() without a link, then leave().`);
    [this.pending, this.invitation] = [{ url, token, isRead: false }, null];
    await this.read();
  }

  /** Check whether a token belongs to another open invitation of the enrolled phone's bridge. @param {string} token */
  async isInvitedAgain(token) {
    return this.credentials !== null && fetchDetails(this.credentials.url, token).then(() => true, () => false);
  }

  /** Download the pending invitation's details. */
  read() {
    return this.withPending(async (pending) => {
      const invitation = await fetchDetails(pending.url, pending.token);
      if (this.pending === pending) [this.invitation, pending.isRead] = [invitation, true];
    });
  }

  /** Exchange the pending invitation for credentials. @param {string[]} storedChoices the kinds of data that are stored */
  pair(storedChoices) {
    return this.withPending(async ({ url, token, isRead }) => {
      if (!isRead) await this.read();
      const { invitation } = this;
      await this.store.finishPendingWipe();
      if (this.isRemoved) await this.store.forgetExperiments();
      const credentials = await pair(url, token);
      // Organizers' names are not verified, so a consent holds for one enrollment.
      await this.store.setMany([
        ["who", credentials],
        ["invitation", invitation ?? undefined],
        ["model", undefined],
        ["removed", undefined],
        [CONSENTS_ENTRY, undefined],
        [EARLIER_ENTRY, this.isRemoved ? storedChoices : undefined],
      ]);
      [this.credentials, this.invitation, this.pending, this.isRemoved] = [credentials, invitation, null, false];
    });
  }

  /** Use the pending invitation, and discard it if the bridge rejects it. @param {(pending: NonNullable<Enrollment["pending"]>) => Promise<void>} action */
  async withPending(action) {
    const { pending } = this;
    if (pending === null) throw new Error("There is no invitation. Pass its link to open().");
    try {
      await action(pending);
    } catch (error) {
      if (error instanceof RequestRejectedError && this.pending === pending) this.pending = this.invitation = null;
      throw error;
    }
  }

  forget() {
    [this.credentials, this.invitation, this.isRemoved] = [null, null, false];
  }

  /** Record that the site removed this phone. */
  async markRemoved() {
    [this.credentials, this.invitation, this.isRemoved] = [null, null, true];
    await this.store.setMany([["who", undefined], ["removed", true]]);
  }
}
