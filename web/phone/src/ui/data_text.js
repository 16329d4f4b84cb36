// Text that describes the phone's data. Pure functions, with no DOM access.

import { classIndex, describeClasses } from "../media/model_input.js";
import { formatSize } from "./number_format.js";

/** @import { Invitation } from "../../../client/index.js" */
/** @import { CsvData } from "../data/datasets.js" */
/** @import { MediaChoice, MediaLibrary } from "../media/library.js" */
/** @import { ModelInput } from "../media/model_input.js" */

const MAX_NAMES = 10;
const KIND_TEXTS = {
  image: "Photos that you take or choose",
  text: "Texts that you type or choose",
  series: "A file of readings that you choose",
  table: "A table that you choose",
  drawing: "Digits that you draw",
  demo: "None of yours: only sample digits",
};

/** @param {number} count @param {string} noun */
export const counted = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;

/** @param {string[]} names */
const listed = (names) => names.slice(0, MAX_NAMES).join(", ") + (names.length > MAX_NAMES ? ", …" : "");

/**
 * Count the items by label, and name the labels that a classifier would skip.
 * @param {{ label: string }[]} items
 * @param {ModelInput | null} model
 */
function labelsText(items, model) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const { label } of items) counts.set(label, (counts.get(label) ?? 0) + 1);
  const name = (/** @type {string} */ label) => label || "no label";
  const summary = counts.size === 1 && counts.has("") ? "." : `: ${listed([...counts].map(([label, count]) => `${name(label)} (${count})`))}.`;
  const unknown = model === null ? [] : [...counts.keys()].filter((label) => classIndex(model, label) < 0);
  return unknown.length === 0 ? summary : `${summary} Not used by the last round’s model: ${listed(unknown.map(name))}.`;
}

/**
 * Summarize the data of a choice.
 * @param {MediaChoice} choice
 * @param {Pick<MediaLibrary, "photos" | "texts" | "series">} media
 * @param {ModelInput | null} model the last round's model
 * @param {Invitation | null} invitation
 */
export function mediaSummary(choice, { photos, texts, series }, model, invitation = null) {
  if (choice === "series") return seriesSummary(series, invitation);
  const isPhotos = choice === "photos";
  const classifier = model !== null && model.classCount > 0 && (model.kind ?? "image") === (isPhotos ? "image" : "text") ? model : null;
  const classes = classifier === null ? "" : ` The model’s labels are ${describeClasses(classifier)}.`;
  const items = isPhotos ? photos : texts;
  if (invitation?.labels.length) {
    const noun = isPhotos ? "photo" : "text";
    return items.length > 0 ? counted(items.length, noun) + labelsText(items, classifier) : `No ${noun}s yet. Add a few for each label.`;
  }
  if (items.length > 0) return `${counted(items.length, isPhotos ? "photo" : "text")}${labelsText(items, classifier)}${classes}`;
  if (isPhotos) return `No photos yet. Enter a label, then add photos that show it.${classes || " The person who invited you knows the model’s labels."}`;
  return `No text yet. Type or paste what the model should learn from, but no passwords or secrets.${classes}`;
}

/** @param {MediaLibrary["series"]} series @param {Invitation | null} invitation */
function seriesSummary(series, invitation) {
  if (series === null) return `No readings yet. Choose a CSV file with one row per time step${invitation ? "" : ", or the files that “roost data import” wrote"}.${neededColumns(invitation)}`;
  if ("files" in series) return `${counted(series.samples, "sample")} of ${series.kind} data, prepared by “roost data import”.`;
  return `${series.file}: ${counted(series.columns[0].values.length, "row")} of ${listed(series.columns.map(({ name }) => name))}. The last tenth is held out for evaluation.`;
}

/** @param {Invitation} invitation */
const columnsOf = ({ columns, target }) => (target === undefined ? columns : [...columns, target]).join(", ");

/** @param {Invitation | null} invitation */
export const neededColumns = (invitation) => (invitation?.columns.length ? ` It needs the columns ${columnsOf(invitation)}.` : "");

/** Return an invitation's details as pairs of a heading and a text. @param {Invitation} invitation */
export function invitationFacts(invitation) {
  const { organizer = "Not stated", purpose = "Not stated", kind, labels, downloadBytes, roundBytes, memoryBytes } = invitation;
  const later = roundBytes ? `, then ${formatSize(roundBytes)} per round` : "";
  return [
    ["From", organizer],
    ["Purpose", purpose],
    ["Data", kind === undefined ? "Your choice" : KIND_TEXTS[kind]],
    ["Columns", columnsOf(invitation)],
    ["Labels", listed(labels) + (labels.length > MAX_NAMES ? ` (${labels.length} in all)` : "")],
    ["Download", downloadBytes ? `About ${formatSize(downloadBytes)}${later}` : ""],
    ["Memory", memoryBytes ? `About ${formatSize(memoryBytes)} or more while training` : ""],
  ].filter(([, text]) => text !== "");
}

/** Summarize an import. @param {number} drawings how many were added @param {string | null} table */
export function importSummary(drawings, table, photos = 0, texts = 0) {
  const added = Object.entries({ digit: drawings, photo: photos, text: texts });
  const parts = added.filter(([, count]) => count > 0).map(([noun, count]) => counted(count, noun));
  if (table !== null) parts.push(`the table ${table}`);
  return parts.length > 0 ? `Imported: ${parts.join(" and ")}.` : "Nothing to import: this data is already here.";
}

/**
 * Describe how a table was parsed, so that the user can spot mistakes.
 * @param {CsvData} csv
 */
export function tableText({ file, mount, samples: { y, features, columns, output }, notes = [] }) {
  if (columns === undefined || output === undefined) return `${file}: ${y.length} rows of ${features} features, as “${mount}”.`;
  const kinds = columns.map(({ name, kind, unit, words }) =>
    `${name} (${kind === "words" ? `${new Set(words).size} ${words?.length === 1 ? "category" : "categories"}` : (unit ?? kind)})`,
  );
  const classes = output.classes?.slice(0, MAX_NAMES).join(", ");
  const more = (output.classes?.length ?? 0) > MAX_NAMES ? ", …" : "";
  const target = classes === undefined ? `the number ${output.name}` : `${output.name} (${classes}${more})`;
  return [`${file}, as “${mount}”: ${y.length} rows. Predicts ${target} from ${kinds.join(", ")}.`, ...notes].join(" ");
}
