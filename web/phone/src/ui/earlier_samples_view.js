// Asks before a new organizer may use the samples of an earlier enrollment (PHONE-107).

import { organizerOf } from "./consent_text.js";
import { byId, setText } from "./dom.js";

/** @import { Client } from "../client.js" */

/** @type {Record<string, string>} */
const NOUNS = { draw: "drawings", csv: "table rows", photos: "photos", words: "texts", series: "readings" };

export class EarlierSamplesView {
  /** @param {Client} client @param {(action: () => Promise<unknown>) => void} attempt runs an action and shows its error */
  constructor(client, attempt) {
    this.client = client;
    byId("earlier-use").addEventListener("click", () => attempt(() => client.useEarlierSamples()));
    byId("earlier-delete").addEventListener("click", () => confirm(`Delete all your ${this.noun}?`) && attempt(() => client.datasets.deleteChosen()));
  }

  get noun() {
    return NOUNS[this.client.datasets.choice ?? ""];
  }

  show() {
    const { hasEarlierSamples, invitation } = this.client;
    byId("earlier").hidden = !hasEarlierSamples;
    if (!hasEarlierSamples) return;
    setText(byId("earlier-text"), `You added your ${this.noun} for an earlier invitation. ${organizerOf(invitation)} can train on them only if you agree.`);
  }
}
