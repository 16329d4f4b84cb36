// Shows the open requests for the owner's consent, and the answers, which the owner can change (PHONE-102).

import { byId, make } from "./dom.js";

/** @import { Consent } from "../../../client/index.js" */

const ANSWERS = { approved: "Allowed", rejected: "Not allowed", withdrawn: "Withdrawn" };

export class ConsentView {
  /** @param {(subject: string, isAllowed: boolean) => void} decide */
  constructor(decide) {
    this.decide = decide;
    this.shown = "";
  }

  /** @param {Consent[]} consents newest first */
  show(consents) {
    const key = JSON.stringify(consents);
    if (key === this.shown) return; // replacing a button would lose a tap on it
    this.shown = key;
    // Oldest first, so that a new request does not move under the owner's finger.
    const questions = consents.filter(({ state }) => state === "pending").reverse();
    const answers = consents.filter(({ state }) => state !== "pending");
    byId("questions").hidden = questions.length === 0;
    byId("question-list").replaceChildren(...questions.map((consent) => this.makeQuestion(consent)));
    byId("answers").hidden = answers.length === 0;
    byId("answer-list").replaceChildren(...answers.map((consent) => this.makeAnswer(consent)));
  }

  /** @param {Consent} consent */
  makeQuestion({ subject, text }) {
    const allow = this.makeButton({ "data-testid": "consent-allow" }, "Allow", subject, true);
    const deny = this.makeButton({ "data-testid": "consent-deny" }, "Don’t allow", subject, false);
    return make("div", { class: "row column", "data-testid": "consent-question" }, make("p", {}, text), make("div", { class: "pair halves" }, deny, allow));
  }

  /** @param {Consent} consent */
  makeAnswer({ subject, state, title, text }) {
    const button =
      state === "approved"
        ? this.makeButton({ "data-testid": "consent-withdraw", class: "danger" }, "Withdraw", subject, false)
        : this.makeButton({ "data-testid": "consent-restore" }, "Allow", subject, true);
    const heading = make("b", {}, `${ANSWERS[/** @type {keyof typeof ANSWERS} */ (state)]}: ${title}`);
    return make("div", { class: "row column", "data-testid": "consent-answer" }, heading, make("p", { class: "quiet" }, text), button);
  }

  /** @param {Record<string, string>} attributes @param {string} text @param {string} subject @param {boolean} isAllowed */
  makeButton(attributes, text, subject, isAllowed) {
    const button = make("button", { type: "button", ...attributes }, text);
    button.addEventListener("click", () => this.decide(subject, isAllowed));
    return button;
  }
}
