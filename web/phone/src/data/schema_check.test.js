// A phone whose table does not fit the model says so in its headline (PHONE-098).
import assert from "node:assert/strict";
import { test } from "node:test";

import { initialStatus, statusOf } from "../ui/messages.js";
import { findTableMismatch } from "./schema_check.js";

const [WEIGHT, COLOUR] = [{ name: "weight", kind: "number", unit: "kg" }, { name: "colour", kind: "words", words: ["red"] }];
const KIND = { name: "kind", classes: ["apple", "pear"] };
const SCHEMA = { inputs: [WEIGHT, COLOUR], output: KIND };
const INVITATION = { columns: ["weight", "colour"], target: "kind" };

for (const [source, schema, invitation] of [["model", SCHEMA, null], ["invitation", null, INVITATION]]) {
  test(`the ${source} reveals a missing column or another target`, () => {
    const find = (table) => findTableMismatch({ columns: [WEIGHT, COLOUR], output: KIND, ...table }, schema, invitation);
    assert.match(find({ columns: [WEIGHT] }), /has no column ‘colour’/);
    assert.match(find({ output: { name: "price" } }), /predicts ‘price’.* predicts ‘kind’/);
    for (const table of [{}, { columns: [WEIGHT], empty: ["colour"] }, { columns: [COLOUR, WEIGHT, { name: "extra", kind: "number" }] }]) assert.equal(find(table), null);
  });
}

test("another type or unit excludes a table, but an unknown category does not", () => {
  const find = (...columns) => findTableMismatch({ columns, output: KIND }, SCHEMA, INVITATION);
  assert.match(find({ ...WEIGHT, kind: "words" }, COLOUR), /‘weight’ has categories/);
  assert.match(find({ ...WEIGHT, unit: "g" }, COLOUR), /‘weight’ is in g/);
  assert.equal(find(WEIGHT, { ...COLOUR, words: ["blue"] }), null);
  assert.equal(findTableMismatch({ columns: [], output: KIND }, null, null), null);
});

test("an unknown class excludes a table, unless it is rare and the model's schema is declared", () => {
  const find = (rows, source) => findTableMismatch({ y: Array(rows).fill(1), columns: [WEIGHT, COLOUR], output: { ...KIND, classes: ["Apple", "plum"] } }, { ...SCHEMA, source }, null);
  for (const mismatch of [find(1), find(5, "dictionary")]) assert.match(mismatch, /does not know the class ‘plum’/);
  assert.equal(find(4, "dictionary"), null);
});

test("the reason replaces the headline of an idle phone", () => {
  const state = { ...initialStatus(), tableMismatch: "the table has no column ‘colour’" };
  for (const phase of ["ready", "waiting", "standby"]) assert.match(statusOf(phase, state, "iPhone").join(". "), /^Cannot take part\. .*no column ‘colour’/);
  assert.equal(statusOf("away", state, "iPhone")[0], "Cannot reach Roost");
});
