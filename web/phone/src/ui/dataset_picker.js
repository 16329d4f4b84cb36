// Dataset picker: demo, drawings, a table, photos, text or a time series.

import { MOUNT_NAME } from "../data/export_format.js";
import { InvalidTableError } from "../data/import_errors.js";
import { checkTable } from "../data/schema_check.js";
import { openTable, samplesOf } from "../data/table_import.js";
import { ExportControls } from "./export_controls.js";
import { byId, make, setText } from "./dom.js";
import { ImportQuestions } from "./import_questions.js";
import { MediaPicker } from "./media_picker.js";
import { mediaSummary, neededColumns, tableText } from "./data_text.js";
import { DARK, Pad, thumbnail } from "./pad.js";

/** @import { Invitation } from "../../../client/index.js" */
/** @import { Choice, Datasets } from "../data/datasets.js" */
/** @import { MediaLibrary } from "../media/library.js" */
/** @import { LocalModel } from "../phone/local_model.js" */
/** @import { Table } from "../data/table_import.js" */

const THUMBS = 40;
const MAX_BYTES = 20 * 2 ** 20;

export class DatasetPicker {
  /** @param {Datasets} datasets @param {MediaLibrary} media @param {() => LocalModel} model @param {() => Invitation | null} invitation */
  constructor(datasets, media, model, invitation) {
    this.invitation = invitation;
    this.datasets = datasets;
    this.media = media;
    this.lastModel = () => model().graph?.input ?? null;
    this.schema = () => model().network?.schema ?? null;
    this.mediaPicker = new MediaPicker(media);
    this.pad = new Pad(byId("pad"), () => this.showKeys());
    this.exportControls = new ExportControls(datasets, media);
    this.file = "";
    /** @type {Table | null} */
    this.table = null;
    this.questions = new ImportQuestions("csv");
    for (const radio of /** @type {NodeListOf<HTMLInputElement>} */ (document.getElementsByName("choice"))) {
      radio.addEventListener("change", () => {
        byId("media-problem").hidden = true;
        datasets.choose(/** @type {Choice} */ (radio.value));
      });
    }
    DARK.addEventListener("change", () => {
      this.pad.paint();
      this.show();
    });
    this.addKeys();
    byId("pad-clear").addEventListener("click", () => this.pad.clear());
    byId("drawn-undo").addEventListener("click", () => datasets.setDrawings(datasets.drawings.slice(0, -1)));
    byId("drawn-delete").addEventListener("click", () => {
      if (confirm("Delete all your drawings?")) datasets.setDrawings([]);
    });
    byId("csv-file").addEventListener("change", () => this.readFile());
    byId("csv").addEventListener("submit", (event) => {
      event.preventDefault();
      this.questions.run(() => this.useCsv());
    });
  }

  addKeys() {
    for (let digit = 0; digit <= 9; digit++) {
      const key = make("button", { type: "button", "data-testid": `digit-${digit}` }, String(digit));
      key.addEventListener("click", () => this.saveDrawing(digit));
      byId("keys").append(key);
    }
  }

  /** @param {number} label */
  saveDrawing(label) {
    if (this.pad.isEmpty) return;
    this.datasets.setDrawings([...this.datasets.drawings, { pixels: this.pad.pixels, label }]);
    this.pad.clear();
  }

  /** Render the selected dataset. */
  show() {
    const { choice, drawings } = this.datasets;
    for (const radio of /** @type {NodeListOf<HTMLInputElement>} */ (document.getElementsByName("choice"))) {
      radio.checked = radio.value === choice;
    }
    byId("draw").hidden = choice !== "draw";
    byId("csv").hidden = choice !== "csv";
    setText(byId("data-text"), this.summary());
    byId("thumbs").replaceChildren(...drawings.slice(-THUMBS).map(thumbnail));
    this.showKeys();
    this.mediaPicker.show(choice ?? "", this.lastModel(), this.invitation()?.kind !== undefined);
    this.exportControls.show();
  }

  showKeys() {
    const { drawings } = this.datasets;
    for (const key of byId("keys").querySelectorAll("button")) key.disabled = this.pad.isEmpty;
    /** @type {HTMLButtonElement} */ (byId("pad-clear")).disabled = this.pad.isEmpty;
    for (const id of ["drawn-undo", "drawn-delete"]) {
      /** @type {HTMLButtonElement} */ (byId(id)).disabled = drawings.length === 0;
    }
  }

  summary() {
    const { choice, mediaChoice, chosen, csv } = this.datasets;
    if (choice === null) return "Choose the data to train on. Until then, tasks can read nothing.";
    if (mediaChoice !== null) return mediaSummary(mediaChoice, this.media, this.lastModel(), this.invitation());
    const count = chosen?.samples.y.length ?? 0;
    if (choice === "demo") return `${count} sample handwritten digits, included with this page. They are the same on every device.`;
    if (choice === "csv") {
      if (csv === null) return `No file selected. The file is read on this device and is not uploaded.${neededColumns(this.invitation())}`;
      const notes = [...checkTable(csv.samples, this.schema()), ...(csv.notes ?? [])];
      return tableText({ ...csv, notes, mount: this.datasets.mountNames[0] });
    }
    if (count === 0) return "No digits yet. Draw a few of each.";
    const missing = [..."0123456789"].filter((digit) => !chosen?.samples.y.includes(Number(digit)));
    const rest = missing.length > 0 ? ` Still missing: ${missing.join(" ")}.` : "";
    return `${count} ${count === 1 ? "digit" : "digits"} of your own.${rest}`;
  }

  readFile() {
    const [file] = /** @type {HTMLInputElement} */ (byId("csv-file")).files ?? [];
    byId("csv-more").hidden = true;
    if (file === undefined) return;
    this.questions.answers = {};
    this.questions.run(async () => {
      if (file.size > MAX_BYTES) throw new InvalidTableError(`the file is larger than ${MAX_BYTES / 2 ** 20} MB`);
      this.file = file.name;
      const bytes = await file.arrayBuffer().catch(() => {
        throw new InvalidTableError("cannot read the file; choose it again");
      });
      this.table = openTable(new Uint8Array(bytes), this.questions.answers);
      const names = this.table.columns.map(({ name }) => name);
      byId("csv-label").replaceChildren(...names.map((name) => make("option", { value: name }, name)));
      /** @type {HTMLSelectElement} */ (byId("csv-label")).value = names.find((name) => name === this.invitation()?.target) ?? names[names.length - 1];
      byId("csv-more").hidden = false;
    });
  }

  async useCsv() {
    if (this.table === null) return;
    const label = /** @type {HTMLSelectElement} */ (byId("csv-label")).value;
    const mount = /** @type {HTMLInputElement} */ (byId("csv-name")).value.trim();
    if (!MOUNT_NAME.test(mount)) throw new InvalidTableError("the dataset name may contain only letters, digits, dots, underscores and hyphens");
    const { samples, notes } = samplesOf(this.table, label, this.questions.answers, this.schema());
    await this.datasets.setCsv({ file: this.file, mount, label, samples, notes }).catch((error) => {
      throw new InvalidTableError(`cannot store the table: ${error?.message ?? error}`);
    });
    this.table = null;
    byId("csv-more").hidden = true;
    /** @type {HTMLFormElement} */ (byId("csv")).reset();
  }
}
