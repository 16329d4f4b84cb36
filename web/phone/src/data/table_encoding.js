// Decodes a table. The page does not detect code pages: it asks about text that is neither Unicode nor Western European.

import { decodeText } from "./csv_parser.js";
import { AmbiguousTableError } from "./import_errors.js";

/** The non-ASCII letters of each language of Windows-1252, as in roost.tables.files.code_pages. */
const WESTERN_ALPHABETS = "äüöß éèàêçôîûùâëïœ óíáéñúü ãçéáóíêõâúà àèùòéì äöåé øåæéö éëïóöü áíóúéöæðþý àèéíòóúüç".split(" ");
const LETTERS = /[\x81-\x9f\xc0-\xd6\xd8-\xf6\xf8-\u017f]/g;
const ENCODINGS = { "windows-1252": "Western", "windows-1250": "Central European", "windows-1251": "Cyrillic", "windows-1254": "Turkish", macintosh: "Mac" };
const [MAX_EXAMPLES, EXAMPLE] = [3, /[a-z]{0,10}[^\0-\x7f][^\0-@|]{0,10}/gi];

/** Return the first few words with non-ASCII characters. @param {string} text */
const findExamples = (text) => [...new Set(text.slice(Math.max(0, text.search(/[^\0-\x7f]/) - 10)).slice(0, 4096).match(EXAMPLE))].slice(0, MAX_EXAMPLES);

/** Return a file's text, with a note if its encoding was guessed. @param {Uint8Array} bytes @param {import("./import_errors.js").Answers} answers */
export function decodeTable(bytes, { encoding }) {
  const { text, isGuessed } = decodeText(bytes);
  if (!isGuessed) return { text, notes: [] };
  const decode = (/** @type {string} */ name) => new TextDecoder(name).decode(bytes);
  if (encoding !== undefined) return { text: decode(encoding), notes: [] };
  const letters = [...new Set(text.match(LETTERS))];
  if (WESTERN_ALPHABETS.some((alphabet) => letters.every((letter) => alphabet.includes(letter.toLowerCase())))) {
    return { text, notes: [`The file is not UTF-8: if ‘${findExamples(text)[0]}’ looks wrong, save it as UTF-8.`] };
  }
  throw new AmbiguousTableError(
    "The file is not UTF-8. Which spelling is right? If none is, save the file as UTF-8.",
    Object.entries(ENCODINGS).map(([name, title]) => [`${findExamples(decode(name)).join(", ")} (${title})`, { encoding: name }]),
  );
}
