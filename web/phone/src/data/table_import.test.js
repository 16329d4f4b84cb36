// Table import: the shared vectors in specs/vectors/tables.json, questions and notes.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { InvalidTableError, AmbiguousTableError, mergeAnswers } from "./import_errors.js";
import { openTable, samplesOf } from "./table_import.js";

const place = new URL("../../../../specs/vectors/tables.json", import.meta.url);
const bytesOf = (text) => new TextEncoder().encode(text);
const take = (text, label = "k", answers = {}) => samplesOf(openTable(bytesOf(text), answers), label, answers);

for (const { name, text, label, said: given = {}, asks, refused, inputs, output, empty, x, y } of JSON.parse(readFileSync(place, "utf8")).cases) {
  test(`table: ${name}`, () => {
    const answers = { header: given.header, missing: given.missing, leaveOut: given.leave_out };
    const action = () => take(text, label, answers).samples;
    if (asks) return assert.throws(action, AmbiguousTableError);
    if (refused) return assert.throws(action, InvalidTableError);
    const samples = action();
    assert.deepEqual([samples.columns, samples.output, samples.empty], [inputs, output, empty]);
    assert.deepEqual([...samples.x], x.flat().map((value) => (value === null ? NaN : Math.fround(value))));
    assert.deepEqual(samples.y, y);
  });
}

test("quotes that may have joined rows are reported", () => {
  const text = 'remark,k\nfine,x\n"a,y\nfine,x\npipe 5",y\nfine,y\n';
  for (const variant of [text, text.replaceAll(",", "\t"), text.replaceAll("\n", "\r\n"), text.replaceAll("\n", "\r"), `${text}"well, maybe",x\n`]) {
    assert.match(openTable(bytesOf(variant)).notes.join(), /Lines 3 to 5 were read as one row/);
  }
  assert.deepEqual(openTable(bytesOf(text.replace('"a,y', '"a'))).notes, []);
});

/** Follow every choice of every question and return the results. */
function answered(text, label = "k") {
  const results = {};
  const follow = (answers, path) => {
    try {
      const { samples } = take(text, label, answers);
      results[path] = [samples.columns.map(({ kind }) => kind).join(), [...samples.x].join(), samples.output.kind];
    } catch (error) {
      if (!(error instanceof AmbiguousTableError)) throw error;
      for (const [way, more] of error.choices) follow(mergeAnswers(answers, more), `${path}${path && ", "}${way}`);
    }
  };
  follow({}, "");
  return results;
}

test("every choice resolves its question", () => {
  assert.deepEqual(answered("a;k\n1,234;0\n2,345;1\n"), {
    1234: ["number", "1234,2345", "classes"],
    1.234: ["number", `${Math.fround(1.234)},${Math.fround(2.345)}`, "classes"],
  });
  assert.deepEqual(answered("d,k\n02/03/1970,0\n02/04/1970,1\n"), {
    "The day": ["date", "60,91", "classes"],
    "The month": ["date", "33,34", "classes"],
  });
  assert.deepEqual(answered("a,b,k\n1,1,0\nERR,2,0\n3,3,1\n4,4,1\n5,5,1\n"), {
    "Treat as missing": ["number,number", "1,1,NaN,2,3,3,4,4,5,5", "classes"],
    "Exclude the column": ["number", "1,2,3,4,5", "classes"],
  });
  assert.deepEqual(answered("a,b,k\n1,3 kg,0\n2,4 kg,1\n"), {
    "Use as categories": ["number,words", "1,0,2,1", "classes"],
    "Exclude the column": ["number", "1,2", "classes"],
  });
  assert.deepEqual(answered("a,k\n1,245000\n2,312000\n"), {
    "A number (regression)": ["number", "1,2", "number"],
    "A class (classification)": ["number", "1,2", "classes"],
  });
});

test("encodings are detected, and binary formats are named in the error", () => {
  const latin = Uint8Array.from("größe,k\n1,0\n2,1\n", (sign) => sign.charCodeAt(0));
  const { columns, notes } = openTable(latin);
  assert.equal(columns[0].name, "größe");
  assert.match(notes.join(), /not UTF-8: if ‘größe’/);
  const stray = Uint8Array.from([...bytesOf("größe,öl,ä"), 0xff, ...bytesOf("\n1,2,0\n2,3,1\n")]);
  assert.deepEqual(openTable(stray).columns.map(({ name }) => name), ["größe", "öl", "ä\ufffd"]);
  const wide = new Uint8Array(new Uint16Array([0xfeff, ..."größe\tk\r\n1\t0\r\n2\t1\r\n"].map((sign) => (typeof sign === "number" ? sign : sign.charCodeAt(0)))).buffer);
  assert.deepEqual(openTable(wide).columns.map(({ name }) => name), ["größe", "k"]);
  assert.throws(() => openTable(bytesOf("PK\x03\x04rest")), /Excel workbook.*export the sheet as CSV/);
  assert.throws(() => openTable(bytesOf("a\0b")), /not a text file/);
});

test("the user chooses the encoding of text that is not Western European", () => {
  const polish = Uint8Array.from("D\xb3ugo\x9c\xe6;k\n1;0\n2;1\n", (sign) => sign.charCodeAt(0));
  assert.throws(() => openTable(polish), ({ choices: [, [title, answers]] }) => title === "Długość (Central European)" && openTable(polish, answers).columns[0].name === "Długość");
});

test("excluded rows and columns are reported", () => {
  const rows = "0,1,2,0\n1,3,4,1\n2,5,6,\n3,7,8,1\n";
  const { notes } = take(`,a,b,k\n${rows}`);
  assert.deepEqual(notes, ["Column 1 is a row counter and was excluded.", "1 rows without ‘k’ were excluded."]);
  assert.match(take("a,b,k\n1,2,0\n3,4,1\n5,6,1\n9,12,2\n").notes.join(), /last row contains totals/);
});

test("identifiers are used only with the user's consent", () => {
  const text = ["who,age,k", ...Array.from({ length: 24 }, (_, n) => `Ann ${"abcdefghijklmnopqrstuvwx"[n]},${n},${n % 2 ? "a" : "b"}`)].join("\n");
  assert.throws(() => take(text), /may contain personal identifiers/);
  assert.deepEqual(take(text, "k", { leaveOut: ["who"] }).samples.columns.map(({ name }) => name), ["age"]);
  assert.equal(take(text, "k", { words: ["who"] }).samples.columns[0].words.length, 24);
});

test("identifiers are asked about in small tables and with several rows per person", () => {
  const table = (name, values) => [`${name},age,k`, ...[0, 1, 2].flatMap((n) => values.map((value) => `${value},${n},${n % 2}`))].join("\n");
  assert.throws(() => take(table("Patient name", ["Ilka Varn", "Odo Ulm", "Pia Quell"])), /may contain personal identifiers/);
  assert.throws(() => take(table("contact", ["ilka@example.org", "odo@example.org"])), /may contain personal identifiers/);
  assert.match(take(table("who", ["Ilka", "Odo", "Pia"])).notes.join(), /‘who’ can leave this device/);
});

test("repeated identifiers get a note about validation", () => {
  const notes = (ids) => take(["patient_id,age,k", ...ids.map((id, n) => `${id},${40 + n},${n % 2}`)].join("\n"), "k", { leaveOut: ["patient_id"] }).notes.join();
  assert.match(notes([7, 8, 9, 9]), /‘patient_id’.*optimistic/);
  assert.doesNotMatch(notes([6, 7, 8, 9]), /optimistic/);
});

test("TABLE-018: a missing-value marker among categories is a question", () => {
  const text = "therapy,crp,k\nChemo,1,0\nNone,NA,1\nRadio,4,0\n,2,1\n";
  assert.deepEqual(Object.values(answered(text)).map(([, x]) => x), ["0,1,1,NaN,2,4,NaN,2", "0,1,NaN,NaN,1,4,NaN,2"]);
  assert.deepEqual(take(text, "k", { notMissing: ["therapy=None"] }).samples.columns[0].words, ["Chemo", "None", "Radio"]);
});

test("TABLE-018: a marker can be a class, a third answer, or a column's only value", () => {
  assert.deepEqual(take("a,k\n1,mild\n2,none\n4,bad\n", "k", { notMissing: ["k=none"] }).samples.output.classes, ["bad", "mild", "none"]);
  const { samples } = take("a,b,c,k\nyes,NA,1,0\nno,NA,5,1\nn/a,NA,2,0\n", "k", { notMissing: ["a=n/a", "b=NA"] });
  assert.deepEqual(samples.columns.map(({ words }) => words), [["yes", "no", "n/a"], ["NA"], undefined]);
});
