// Export and import controls for the phone's local data.

import { sha256 } from "@noble/hashes/sha2.js";

import { InvalidExportError, MAX_BYTES, isSameTable, parseExport, serializeExport } from "../data/export_format.js";
import { MediaError } from "../media/library.js";
import { hex } from "../sums/bytes.js";
import { byId, setText, showText, takeFiles } from "./dom.js";
import { importSummary } from "./data_text.js";

/** @import { Datasets } from "../data/datasets.js" */
/** @import { MediaLibrary } from "../media/library.js" */

const TYPE = "application/json";
const URL_LIFETIME_MS = 60_000;

/** @param {Uint8Array} bytes */
const digest = (bytes) => hex(sha256(bytes));

/**
 * Save a file: through the share sheet in a Home Screen app, which has no downloads list, otherwise as a download.
 * @param {File} file
 */
async function saveFile(file) {
  if (navigator.standalone && navigator.canShare?.({ files: [file] })) {
    try {
      return await navigator.share({ files: [file] });
    } catch (error) {
      if (error instanceof DOMException && error.name === "AbortError") return; // the user dismissed the sheet
    }
  }
  const link = document.createElement("a");
  link.href = URL.createObjectURL(file);
  link.download = file.name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), URL_LIFETIME_MS);
}

export class ExportControls {
  /** @param {Datasets} datasets @param {MediaLibrary} media */
  constructor(datasets, media) {
    this.media = media;
    this.datasets = datasets;
    byId("copy-save").addEventListener("click", () => this.withErrorHandling(() => this.save()));
    byId("copy-open").addEventListener("change", () => this.withErrorHandling(() => this.open()));
  }

  /** Enable the export button if there is data to export. */
  show() {
    const { drawings, csv } = this.datasets;
    /** @type {HTMLButtonElement} */ (byId("copy-save")).disabled = drawings.length + this.media.photos.length + this.media.texts.length === 0 && csv === null;
  }

  /** @param {() => Promise<void>} action */
  async withErrorHandling(action) {
    showText(byId("copy-problem"), "");
    setText(byId("copy-text"), "");
    try {
      await action();
    } catch (error) {
      const message = error instanceof InvalidExportError || error instanceof MediaError ? error.message : `Export or import failed: ${error}`;
      showText(byId("copy-problem"), message);
    }
  }

  async save() {
    const day = new Date().toLocaleDateString("sv"); // 2026-12-31
    const file = new File([serializeExport(this.datasets.localData, digest)], `roost-data-${day}.json`, { type: TYPE });
    if (file.size > MAX_BYTES) throw new InvalidExportError(`The export would exceed the import limit of ${MAX_BYTES / 2 ** 20} MB. Delete some photos first.`);
    await saveFile(file);
  }

  async open() {
    const [file] = takeFiles(byId("copy-open"));
    if (file === undefined) return;
    if (file.size > MAX_BYTES) throw new InvalidExportError(`This file is larger than ${MAX_BYTES / 2 ** 20} MB.`);
    const text = await file.text().catch(() => {
      throw new InvalidExportError("Cannot read the file; choose it again.");
    });
    const imported = parseExport(text, digest);
    const { csv } = this.datasets;
    if (csv !== null && imported.csv !== null && !isSameTable(csv, imported.csv)) {
      if (!confirm(`Replace the table ${csv.file} with ${imported.csv.file}?`)) imported.csv = null;
    }
    const counts = () => [this.datasets.drawings, this.media.photos, this.media.texts].map(({ length }) => length);
    const before = counts();
    await this.datasets.add(imported);
    const [drawings, photos, texts] = counts().map((count, n) => count - before[n]);
    setText(byId("copy-text"), importSummary(drawings, imported.csv?.file ?? null, photos, texts));
  }
}
