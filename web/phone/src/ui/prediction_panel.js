// "Try the model": runs the phone's model on a row or a drawing, or a graph model on its kind of input.

import { InvalidFieldError, predict, predictDigit, takesDigits } from "../data/inference.js";
import { errorText } from "../phone/invitation.js";
import { byId, make, setText, showText } from "./dom.js";
import { GraphForm } from "./graph_form.js";
import { formatPercent, formatSize } from "./number_format.js";
import { Pad } from "./pad.js";
import { modelText } from "./history_text.js";

/** @import { Input, Network, Prediction, Schema } from "../data/inference.js" */
/** @import { DecimalSeparator } from "../data/cell_values.js" */
/** @import { Client } from "../client.js" */

const MAX_PIXEL = 16;
const MAX_ALTERNATIVES = 3;
const NO_MODEL = "After a round has used your data, you can try its model here.";
const UNSUPPORTED_MODEL = "This page can try only models for tables, digits, photos, text and readings, while they are stored here.";

/** Return the locale's decimal separator. */
const localeSeparator = () => /** @type {DecimalSeparator} */ ((1.5).toLocaleString().includes(",") ? "," : ".");

export class PredictionPanel {
  /** @param {Client} client */
  constructor(client) {
    this.client = client;
    this.graphForm = new GraphForm(client, () => this.show());
    this.updateButton = /** @type {HTMLButtonElement} */ (byId("trial-update"));
    this.updateButton.addEventListener("click", () => this.download());
    this.isPredicting = false;
    this.isStale = false;
    /** @type {Network | null} */
    this.network = null;
    /** @type {(HTMLInputElement | HTMLSelectElement)[]} */
    this.fields = [];
    const canvas = /** @type {HTMLCanvasElement} */ (byId("trial-pad"));
    this.pad = new Pad(canvas, () => this.show());
    canvas.addEventListener("pointerup", () => this.show());
    byId("trial-clear").addEventListener("click", () => this.pad.clear());
    byId("trial-row").addEventListener("input", () => this.show());
    byId("trial-row").addEventListener("submit", (event) => event.preventDefault());
  }

  /** Offer a newer version that is too large to download without asking. */
  showUpdate() {
    const { updateBytes } = this.client.status;
    const offer = updateBytes === null ? "" : `Get the newest version (${formatSize(updateBytes)})`;
    showText(this.updateButton, this.updateButton.disabled ? `Downloading${updateBytes ? `: ${formatSize(updateBytes)} left` : "…"}` : offer);
  }

  async download() {
    this.updateButton.disabled = true;
    this.showUpdate();
    showText(byId("trial-problem"), await this.client.updateModel().then(() => "", errorText));
    this.updateButton.disabled = false;
    this.showUpdate();
  }

  /** Describe the client's model and create a field for each input column. */
  showModel() {
    const { stored, network, graph, isOwn } = this.client.model;
    this.network = network;
    const { schema = null } = network ?? {};
    this.graphForm.setModel(graph);
    const isDrawn = this.graphForm.kind === "digit" || (this.network !== null && takesDigits(this.network));
    byId("trial-row").hidden = schema === null;
    byId("trial-draw").hidden = !isDrawn;
    this.setFields(schema);
    const isUsable = graph !== null || schema !== null || isDrawn;
    const details = { isOwn, isDrawn, hint: this.graphForm.hint || undefined, isFollowed: this.client.invitation?.model !== undefined };
    setText(byId("trial-text"), stored === null ? NO_MODEL : isUsable ? modelText({ ...stored, ...details }) : UNSUPPORTED_MODEL);
    this.show();
  }

  /** @param {Schema | null} schema */
  setFields(schema) {
    const before = new Map(this.fields.map((field) => [field.name, field.value]));
    this.fields = (schema?.inputs ?? []).map((input) => {
      const field = makeField(input);
      field.value = before.get(field.name) ?? "";
      return field;
    });
    byId("trial-row").replaceChildren(
      ...this.fields.map((field, n) => {
        const { name, unit } = /** @type {Schema} */ (schema).inputs[n];
        return make("label", {}, unit ? `${name} (${unit})` : name, field);
      }),
    );
  }

  /** Show the prediction for the current input. Inputs that arrive during a prediction cause one more. */
  async show() {
    this.isStale = true;
    if (this.network === null && this.client.status.phase === "working") this.showAnswer(["Waiting for training to finish…", ""]);
    if (this.isPredicting) return;
    this.isPredicting = true;
    while (this.isStale) {
      this.isStale = false;
      const texts = await this.predictions().then(
        (predictions) => this.answerText(predictions),
        (error) => [error instanceof InvalidFieldError ? error.message : `Cannot run the model: ${error.message}`, ""],
      );
      this.showAnswer(texts);
    }
    this.isPredicting = false;
  }

  /** @param {string[]} texts */
  showAnswer([answer, others, notes = ""]) {
    byId("trial-said").hidden = answer === "";
    setText(byId("trial-answer"), answer);
    setText(byId("trial-others"), others);
    showText(byId("trial-notes"), notes && `Note: ${notes}.`);
  }

  /** Return the top prediction, the alternatives and the notes as text. @param {Prediction[]} predictions */
  answerText(predictions) {
    if (predictions.length === 0) return ["", ""];
    const [{ text, confidence, notes = [] }, ...others] = predictions;
    const label = this.graphForm.model?.input.predictsNextToken ? "Next" : this.network?.schema?.output.name;
    const rest = others.slice(0, MAX_ALTERNATIVES).map((prediction) => `${prediction.text} (${formatPercent(prediction.confidence ?? 0)})`);
    return [`${label ? `${label}: ` : ""}${text}${confidence === null ? "" : `, ${formatPercent(confidence)} confidence`}`, rest.join(" · "), notes.join(", and ")];
  }

  /** @returns {Promise<Prediction[]>} */
  async predictions() {
    const { network, fields, pad } = this;
    const drawing = pad.isEmpty ? null : pad.pixels.map((pixel) => pixel / MAX_PIXEL);
    if (network === null) return this.graphForm.predictions(drawing);
    if (network.schema !== null) {
      const row = fields.map(({ value }) => value);
      return row.every((text) => text.trim() === "") ? [] : predict({ ...network, schema: network.schema }, row, localeSeparator());
    }
    return drawing === null || !takesDigits(network) ? [] : predictDigit(network, drawing);
  }
}

/** @param {Input} input @returns {HTMLInputElement | HTMLSelectElement} */
function makeField({ name, kind, words, mean = 0, scale = 1 }) {
  const attributes = { name, "data-testid": "trial-field" };
  const choices = kind === "yes/no" ? ["yes", "no"] : words;
  if (choices !== undefined) {
    const options = ["", ...choices].map((word) => make("option", { value: word }, word || "–"));
    return /** @type {HTMLSelectElement} */ (make("select", attributes, ...options));
  }
  const type = kind === "date" || kind === "time" ? kind : "text";
  // The iPhone's decimal keypad has no minus key.
  const keys = mean > 2 * scale ? { inputmode: "decimal" } : {};
  const hint = type === "text" ? { ...keys, autocomplete: "off", placeholder: placeholderText(mean) } : {};
  return /** @type {HTMLInputElement} */ (make("input", { ...attributes, type, ...hint }));
}

/** @param {number} mean */
const placeholderText = (mean) => `average: ${mean.toLocaleString(undefined, { maximumSignificantDigits: 3 })}`;
