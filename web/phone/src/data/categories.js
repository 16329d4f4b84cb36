// Matches categories that differ only in spelling. The rules are those of roost.tables.parsing.categories.

/** @import { ParsedColumn } from "./table_import.js" */

const EQUIVALENTS = new Map(Object.entries({ 0: "no", 1: "yes", no: "0", yes: "1" }));

/** Return a key that ignores case, spacing, character width and trailing full stops. @param {string} word */
function spellingKey(word) {
  const narrow = word.normalize().replace(/[\uff01-\uff5e]/g, (letter) => letter.normalize("NFKC"));
  const key = narrow.replace(/[\xad\u200b\ufeff]/g, "").trim().replace(/\s+/g, " ").toLowerCase();
  let end = key.length;
  while (end > 0 && ". ".includes(key[end - 1])) end--;
  return key.slice(0, end);
}

/** Group the indexes of words by their spelling key. @param {string[]} words */
function groupSpellings(words) {
  /** @type {Map<string, number[]>} */
  const groups = new Map();
  words.map(spellingKey).forEach((key, index) => groups.set(key, [...(groups.get(key) ?? []), index]));
  return groups;
}

/** Return a function that finds a word's category, or undefined if it is unknown or ambiguous. @param {string[]} categories */
export function categoryLookup(categories) {
  const groups = groupSpellings(categories);
  return (/** @type {string} */ word) => {
    if (categories.includes(word)) return word;
    const variants = groups.get(spellingKey(word));
    if (variants === undefined) return categories.find((category) => category === EQUIVALENTS.get(word));
    return variants.length === 1 ? categories[variants[0]] : undefined;
  };
}

/**
 * Drop unused trailing categories, and rename spelling variants to the most frequent one unless only one would remain.
 * @param {ParsedColumn} parsed
 * @param {string[]} notes receives a note about any variants
 * @returns {ParsedColumn}
 */
export function mergeSpellings({ column, values }, notes) {
  if (column.words === undefined) return { column, values };
  const counts = column.words.map(() => 0);
  for (const value of values) if (!Number.isNaN(value)) counts[value]++;
  while (counts.at(-1) === 0) counts.pop();
  const words = column.words.slice(0, counts.length);
  const groups = [...groupSpellings(words).values()];
  if (groups.length > 1) {
    const variants = groups.filter((group) => group.length > 1).map((group) => group.sort((one, other) => counts[other] - counts[one]));
    if (variants.length > 0) notes.push(`‘${words[variants[0][1]]}’ is treated as ‘${words[variants[0][0]]}’ in column ‘${column.name}’, and any other spelling variants are merged too.`);
    for (const group of variants) for (const index of group) words[index] = words[group[0]];
  } else if (words.length > 1) notes.push(`‘${words[0]}’ and ‘${words[1]}’ are separate categories in column ‘${column.name}’.`);
  return { column: { ...column, words }, values };
}
