// Inference: the shared vectors in specs/vectors/table-models.json, and user input.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { InvalidFieldError, predict, extractModelFile, readModel, predictDigit, takesDigits, applyUpdate } from "./inference.js";

const place = new URL("../../../../specs/vectors/table-models.json", import.meta.url);
const { columns, rows, models } = JSON.parse(readFileSync(place, "utf8"));
const [kind, price] = models.map(({ model }) => Uint8Array.from(atob(model), (sign) => sign.charCodeAt(0)));

for (const { name, answers } of models) {
  test(`predictions: ${name}`, () => {
    const network = readModel(name === "kind" ? kind : price);
    assert.deepEqual(network.schema.inputs.map((input) => input.name), columns);
    rows.forEach((row, n) => {
      const [{ text, confidence }, ...others] = predict(network, row, ".");
      const [wanted, certainty] = answers[n];
      if (certainty === undefined) assert.ok(Math.abs(Number(text.replace(/\D/g, "")) - wanted) <= 2, "with 32 bits, or 64");
      else assert.deepEqual([text, Number(confidence.toPrecision(4))], [wanted, Number(certainty)]);
      assert.ok(others.every((other) => other.confidence <= confidence));
    });
  });
}

test("typed numbers accept either decimal separator", () => {
  const network = readModel(kind);
  const weighed = (text, own = ".") => predict(network, ["", "", "", "", text], own)[0].confidence;
  assert.equal(weighed("0,5"), weighed("0.5"));
  assert.equal(weighed("1,234", ","), weighed("1.2340"), "the locale's separator wins");
  assert.throws(() => weighed("1,234"), (error) => error instanceof InvalidFieldError && /1\.234 or 1234/.test(error.message));
  assert.throws(() => weighed("1.234", ","), /1,234 or 1234/);
  assert.throws(() => weighed("heavy"), /weight: ‘heavy’ is not a number/);
  assert.equal(weighed("\u22121.5"), weighed("-1.5"), "a Unicode minus sign");
});

test("unsupported or corrupt models are not loaded", () => {
  assert.equal(readModel(new TextEncoder().encode('{"w":[0,0],"b":0}')), null);
  assert.equal(readModel(new Uint8Array(3)), null);
  const large = new Uint8Array(2 ** 23 + 1);
  large.set(kind);
  assert.equal(readModel(large), null, "too large for a phone to try");
  assert.equal(readModel(kind.slice(0, 400)), null, "truncated");
  const other = Buffer.from(kind).toString("latin1").replace('\\"v\\":1', '\\"v\\":2');
  assert.equal(readModel(Uint8Array.from(other, (sign) => sign.charCodeAt(0))), null, "of a newer Roost");
});

test("a drawn digit is classified", () => {
  const weight = new Float64Array(640);
  weight[7 * 64 + 3] = 5;
  const network = { schema: null, layers: [{ weight, bias: new Float64Array(10) }] };
  assert.ok(takesDigits(network));
  assert.ok(!takesDigits({ ...network, layers: [{ weight, bias: new Float64Array(5) }] }));
  const pixels = new Array(64).fill(0);
  pixels[3] = 1;
  assert.equal(predictDigit(network, pixels)[0].text, "7");
});

test("an update applies only to a model of the same shape", () => {
  const base = readModel(kind);
  const blank = { ...base, layers: base.layers.map(({ weight, bias }) => ({ weight: weight.map(() => 0), bias })) };
  const update = Uint8Array.from([0x81, 0xa1, 0xc6, 0xc6, 0, 0, kind.length >> 8, kind.length & 255, ...kind]);
  assert.deepEqual(applyUpdate(blank, extractModelFile(update)), base);
  assert.equal(extractModelFile(new TextEncoder().encode('{"w":[0,0],"b":0}')), null);
  assert.equal(applyUpdate(base, price), null);
  assert.equal(applyUpdate(base, new Uint8Array(3)), null);
});

test("a stored threshold selects the class", () => {
  const network = readModel(kind);
  const [first, second] = predict(network, rows[0], ".");
  const chosen = (positive, threshold) => predict({ ...network, schema: { ...network.schema, rule: { positive, threshold } } }, rows[0], ".")[0].text;
  assert.equal(chosen(second.text, second.confidence), second.text);
  assert.equal(chosen(second.text, second.confidence * 1.01), first.text);
  assert.equal(chosen(first.text, (1 + first.confidence) / 2), second.text);
});
