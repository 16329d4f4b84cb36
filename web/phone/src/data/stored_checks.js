// The checks of stored samples that `roost data import` also runs (specs/datasets.md, DATASET-050).
// Findings quote the data, so they are only shown on this phone.

const MAX_NAMES = 10;
const MIN_ROWS = 20;
const MANY_COLUMNS = 32;
const PERIOD = /^(year|month|day)$/i; // constant in any short recording
const [FAR_VALUE, FAR_COLUMN, FILL_VALUE] = [100, 10, 1e30];
const [FLAT_LEVELS, MIN_PIXELS] = [16, 64];
const [EXCERPT_CHARS, CHECKED_CHARS] = [40, 4096];
const GARBLED = /[\0\ufffd]|Ã[\xa1-\xaa\xac-\xba\xbc]|â€|(?:[ÐÑ][^\0-\x7f]){3}|([\xa1-\xff])(?!\1)[\xa1-\xff]{5}/;
const NESTED = /^\s*(?:(?:\[\s*)?\{\s*["'][^"']*["']\s*:|\[["'][^"']*["'][,\]])/;
const UNSPACED = /[\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff]{20}/;

/**
 * @typedef {object} Stored
 * @property {{ name: string, low: number, high: number, rows: number }[]} [columns] the numeric columns
 * @property {boolean} [isScaled] whether they were standardized for a model
 * @property {string[]} [trainingClasses]
 * @property {string[]} [heldOutClasses]
 * @property {ReturnType<typeof valueRange>[]} [imageRanges] the range of each image's 8-bit values
 * @property {string[]} [imageClasses] the class of each image
 * @property {string[]} [texts]
 * @property {boolean} [splitsWords] whether the tokenizer needs spaces between words
 */
/** @typedef {{ code: string, text: string }} Finding */

/** Return the extremes and the number of values, without NaN. @param {Iterable<number>} values */
export function valueRange(values) {
  let [low, high, rows] = [Infinity, -Infinity, 0];
  for (const value of values) {
    if (value < low) low = value;
    if (value > high) high = value;
    if (!Number.isNaN(value)) rows++;
  }
  return { low, high, rows };
}

/** Return one finding about the names, or none if there are none. @param {string} code @param {string[]} names @param {(names: string) => string} describe */
const about = (code, names, describe) => (names.length === 0 ? [] : [{ code, text: describe(names.slice(0, MAX_NAMES).map((name) => `‘${name}’`).join(", ")) }]);

/** @param {Stored} stored */
function checkValues({ columns = [], isScaled }) {
  const constant = columns.filter(({ name, low, high, rows }) => low === high && rows >= MIN_ROWS && !PERIOD.test(name)).map(({ name }) => name);
  const extreme = columns.filter(({ low, high }) => (isScaled ? Math.max(-low, high) > FAR_VALUE || Math.max(low, -high) > FAR_COLUMN : Math.max(-low, high) >= FILL_VALUE));
  return [
    ...about("constant", columns.length <= Math.max(MANY_COLUMNS, constant.length) ? constant : [], (names) => `Every row has the same value in ${names}.`),
    ...about("extreme", extreme.map(({ name }) => name), (names) => `Values in ${names} are far outside the expected range. Check their unit, and delete any missing-value markers.`),
  ];
}

/** @param {Stored} stored */
function checkClasses({ trainingClasses, heldOutClasses }) {
  const [training, heldOut] = [new Set(trainingClasses), new Set(heldOutClasses)];
  return [
    ...about("untrained", [...heldOut].filter((name) => !training.has(name)), (names) => `All samples of ${names} are held out, so none is trained on.`),
    ...about("unevaluated", [...training].filter((name) => heldOut.size > 0 && !heldOut.has(name)), (names) => `No sample of ${names} is held out, so the accuracy covers only the other classes.`),
  ];
}

/** @param {Stored} stored */
function checkMedia({ imageRanges = [], imageClasses = [], texts = [], splitsWords }) {
  const ranges = imageRanges.map((range, n) => ({ ...range, label: imageClasses[n] })).filter(({ rows }) => rows >= MIN_PIXELS);
  const flat = ranges.filter(({ low, high }) => high - low <= FLAT_LEVELS);
  const blank = [...new Set(imageClasses)].filter((name) => 2 * flat.filter(({ label }) => label === name).length > ranges.filter(({ label }) => label === name).length);
  const matching = (/** @type {RegExp} */ pattern) => texts.filter((text) => pattern.test(text.slice(0, CHECKED_CHARS)));
  const excerpt = (/** @type {RegExp} */ pattern) => matching(pattern).slice(0, 1).map((text) => text.slice(Math.max(0, text.search(pattern) - EXCERPT_CHARS / 2)).slice(0, EXCERPT_CHARS));
  return [
    ...(2 * flat.length > ranges.length ? [{ code: "flat", text: `${flat.length} of ${ranges.length} photos have almost no contrast.` }] : about("flat", blank, (names) => `Most photos of ${names} have almost no contrast.`)),
    ...about("garbled", excerpt(GARBLED), (text) => `${text} looks garbled. Save the file as UTF-8, and add it again.`),
    ...about("nested", 2 * matching(NESTED).length > texts.length ? excerpt(NESTED) : [], (text) => `Texts such as ${text} are stored with their brackets and keys. Add plain text instead.`),
    ...about("unspaced", splitsWords ? excerpt(UNSPACED) : [], (text) => `${text} has no spaces between its words, so this model reads each phrase as one token.`),
  ];
}

/** Return the signs that samples are not what their owner intended. @param {Stored} stored @returns {Finding[]} */
export const checkStored = (stored) => [...checkValues(stored), ...checkClasses(stored), ...checkMedia(stored)];
