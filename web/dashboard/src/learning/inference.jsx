// Interactive inference on a drawn digit, a table row, a vector of numbers, a photo, text or readings.

import { useEffect, useRef, useState } from "preact/hooks";

import { InvalidFieldError } from "../../../phone/src/data/inference.js";
import { parseReadings } from "../../../phone/src/media/pasted_readings.js";
import { shrinkPhoto } from "../../../phone/src/media/photo_files.js";
import { Pad } from "../../../phone/src/ui/pad.js";
import { submit } from "../api/client.js";
import { ErrorMessage, ProgressBar } from "../components.jsx";
import { DropZone, Field, Select } from "../fields.jsx";
import { capitalize, pluralize } from "../format.js";

/** @import { ModelSignature, Prediction } from "../types.js" */
/** @typedef {{ row: Record<string, string | null> } | { numbers: number[] } | { image: string } | { text: string } | { readings: number[][] } | null} PredictionInput */
/** @typedef {{ shape: ModelSignature, onInput: (question: PredictionInput) => void }} InputProps */

const MAX_PIXEL_VALUE = 16;
const MAX_CLASSES_SHOWN = 4;
/** The debounce delay, which avoids errors about half-typed numbers. */
const DEBOUNCE_MS = 300;
const MAX_TEXT_CHARS = 10_000;
const MAX_OUTPUTS_SHOWN = 24;

/** @param {InputProps} props */
function DigitInput({ onInput }) {
  const canvas = useRef(/** @type {HTMLCanvasElement | null} */ (null));
  const pad = useRef(/** @type {Pad | null} */ (null));
  const [isEmpty, setEmpty] = useState(true);
  useEffect(() => {
    if (canvas.current === null) return;
    pad.current = new Pad(canvas.current, () => {
      setEmpty(pad.current?.isEmpty ?? true);
      onInput(null);
    });
  }, []);
  const predict = () => pad.current?.isEmpty === false && onInput({ numbers: pad.current.pixels.map((pixel) => pixel / MAX_PIXEL_VALUE) });
  return (
    <div class="column pad">
      <canvas ref={canvas} width="480" height="480" role="img" aria-label="Draw a digit here" data-testid="pad" onPointerUp={predict} />
      {isEmpty && <span aria-hidden="true">Draw here</span>}
      <button type="button" class="small" onClick={() => pad.current?.clear()}>Clear</button>
    </div>
  );
}

/** Convert a decimal comma to a point. An ambiguous value such as 1,234 is left for the service to reject. @param {string} text */
const normalizeDecimal = (text) => text.trim().replace(/^(-?\d*),(\d{1,2}|\d{4,})$/, "$1.$2").replace(/^(-?0),(\d+)$/, "$1.$2");

/** @param {InputProps} props */
function RowInput({ shape: { inputs }, onInput }) {
  const [texts, setTexts] = useState(inputs.map(() => ""));
  const set = (/** @type {number} */ n) => (/** @type {string} */ text) => {
    const all = texts.with(n, text);
    setTexts(all);
    onInput(all.some(Boolean) ? { row: Object.fromEntries(inputs.map(({ name, kind }, at) => [name, (kind === "number" ? normalizeDecimal(all[at]) : all[at]) || null])) } : null);
  };
  return (
    <div class="fields">
      {inputs.map(({ name, kind, unit, words, example }, n) => {
        const field = { label: unit ? `${name} (${unit})` : name, name: `column-${name}`, value: texts[n], onChange: set(n) };
        const choices = kind === "yes/no" ? ["yes", "no"] : kind === "words" ? words : null;
        if (choices) return <Select key={name} {...field} options={[["", "unknown"], ...choices.map((choice) => /** @type {[string, string]} */ ([choice, choice]))]} />;
        return <Field key={name} {...field} type={kind === "number" ? "text" : kind} placeholder={example && `e.g. ${example.replace(/^-?\d+\.\d+$/, (mean) => String(Number(Number(mean).toPrecision(Math.max(2, mean.indexOf("."))))))}`} autocomplete="off" />;
      })}
    </div>
  );
}

/** @param {ModelSignature} shape */
const inputSize = ({ layers, input_shape: sizes }) => layers?.[0] ?? (sizes ?? []).reduce((product, size) => product * size, 1);

/** @param {InputProps} props */
function VectorInput({ shape, onInput }) {
  const [text, setText] = useState("");
  const set = (/** @type {string} */ typed) => {
    const numbers = typed.split(/\s+/).filter(Boolean).map(Number);
    setText(typed);
    onInput(numbers.length > 0 && numbers.every(Number.isFinite) ? { numbers } : null);
  };
  return <div class="fields"><Field label={pluralize(inputSize(shape), "number")} name="numbers" hint="Separate the values with spaces, and use a decimal point." value={text} onChange={set} /></div>;
}

/** @param {InputProps} props */
function ImageInput({ onInput }) {
  const [photo, setPhoto] = useState({ url: "", problem: "" });
  const load = async (/** @type {File} */ file) => {
    const next = await shrinkPhoto(file).then((url) => ({ url, problem: "" }), ({ message }) => ({ url: "", problem: `Cannot use ${file.name}: ${message}.` }));
    setPhoto(next);
    onInput(next.url ? { image: next.url.slice(next.url.indexOf(",") + 1) } : null);
  };
  return (
    <div class="column">
      {photo.url && <img src={photo.url} alt="The photo that the model is shown" />}
      <DropZone id="photo" accept="image/*" onFile={load}>Choose a photo, or drop it here</DropZone>
      <ErrorMessage text={photo.problem} />
    </div>
  );
}

/** @param {InputProps} props */
const TextInput = ({ onInput }) => (
  <label class="column">
    Text
    <textarea name="text" rows={3} maxLength={MAX_TEXT_CHARS} onInput={({ currentTarget: { value } }) => onInput(value.trim() ? { text: value } : null)} />
  </label>
);

/** @param {InputProps} props */
function SeriesInput({ shape, onInput }) {
  const [problem, setProblem] = useState("");
  const rows = inputSize(shape) / shape.inputs.length;
  const model = { columns: shape.inputs.map(({ name }) => name), units: shape.inputs.map(({ unit }) => unit) };
  const set = (/** @type {string} */ text) => {
    try {
      onInput(text.trim() ? { readings: parseReadings(text, model, { rows, columns: shape.inputs.length }) } : null);
      setProblem("");
    } catch (error) {
      onInput(null);
      if (!(error instanceof InvalidFieldError)) throw error;
      setProblem(error.message);
    }
  };
  return (
    <label class="column">
      {`${pluralize(rows, "row")} of ${shape.inputs.map(({ name }) => name).join(", ")}`}
      <textarea name="readings" rows={Math.min(8, Math.max(2, rows))} onInput={({ currentTarget }) => set(currentTarget.value)} />
      <small class={problem ? "warning" : "quiet"}>{problem || "Enter one row per line, oldest first, or paste a table with its header."}</small>
    </label>
  );
}

/** @param {number} value */
const formatValue = (value) => value.toLocaleString("en", Math.abs(value) >= 1000 ? { maximumFractionDigits: 0 } : { maximumSignificantDigits: 4 });

/** Name the tokens that would be invisible. @param {string} token */
const visible = (token) => (token === " " ? "(space)" : token === "\n" ? "(new line)" : token);

/** Format a probability without ever rounding to 0% or 100%. @param {number} probability */
const formatProbability = (probability) => (probability > 0.995 ? "over 99%" : probability < 0.005 ? "under 1%" : `${Math.round(probability * 100)}%`);

/** Format a probability with three significant digits, since a risk can be far below 1%. @param {number} probability */
const formatRisk = (probability) => (probability < 1e-5 ? "under 0.001%" : probability > 0.999 ? "over 99.9%" : `${Number((probability * 100).toPrecision(3))}%`);

/** @param {{ prediction: Prediction, label: string | null }} props */
function PredictionResult({ prediction: { value, certainty, probabilities, outputs, unit, notes, positive_class, threshold, probability }, label }) {
  const others = Object.entries(probabilities ?? {}).sort((a, b) => b[1] - a[1]).slice(0, MAX_CLASSES_SHOWN);
  const text = typeof value === "number" ? formatValue(value) : visible(value);
  return (
    <>
      <p class="quiet">{label ? `Predicted ${label}` : "Prediction"}</p>
      <p><b class="said">{`${text} ${unit ?? ""}`}</b>{certainty !== null && threshold === null && ` ${formatProbability(certainty)} confidence`}</p>
      <ul class="at-work">{others.map(([name, probability]) => <li key={name}>{visible(name)}<small>{formatProbability(probability)}</small><ProgressBar value={probability} max={1} label={`Probability of ${name}`} /></li>)}</ul>
      {probability !== null && <p>{`Probability of ${label} = ${positive_class}: ${formatRisk(probability)}${threshold === null ? "" : ` (predicted from ${formatRisk(threshold)})`}`}</p>}
      {Object.entries(outputs).map(([name, values]) => <p key={name}>{`${name}: ${values.slice(0, MAX_OUTPUTS_SHOWN).map(formatValue).join("; ")}${values.length > MAX_OUTPUTS_SHOWN ? "; …" : ""}`}</p>)}
      {notes.map((note) => <p key={note} class="quiet">{capitalize(note)}</p>)}
    </>
  );
}

const INPUT_FORMS = {
  digit: { InputForm: DigitInput, hint: "Draw a large digit from 0 to 9 with the mouse or a finger." },
  row: { InputForm: RowInput, hint: "Enter values to get a prediction. Fields can be left empty." },
  numbers: { InputForm: VectorInput, hint: "Enter the input values to get a prediction." },
  image: { InputForm: ImageInput, hint: "Choose a photo to get a prediction. It is sent to the dashboard, and not stored." },
  text: { InputForm: TextInput, hint: "Type some text to get a prediction." },
  series: { InputForm: SeriesInput, hint: "Enter readings to get a prediction." },
};

/** @param {{ path: string, shape: ModelSignature }} props `path` is the version's API path */
export function Inference({ path, shape }) {
  const [input, setInput] = useState(/** @type {PredictionInput} */ (null));
  const [result, setResult] = useState({ prediction: /** @type {Prediction | null} */ (null), problem: "" });
  useEffect(() => {
    if (input === null) return setResult({ prediction: null, problem: "" });
    let isCancelled = false;
    const timer = setTimeout(async () => {
      const answer = await submit(`${path}/predict`, input).then((prediction) => ({ prediction, problem: "" }), ({ message }) => ({ prediction: null, problem: message }));
      if (!isCancelled) setResult(answer);
    }, shape.takes === "digit" ? 0 : DEBOUNCE_MS);
    return () => {
      isCancelled = true;
      clearTimeout(timer);
    };
  }, [input]);
  const { InputForm, hint } = INPUT_FORMS[shape.takes ?? "numbers"];
  return (
    <div class="card padded trial" data-takes={shape.takes}>
      <InputForm shape={shape} onInput={setInput} />
      <div role="status" data-testid="answer">
        {result.prediction ? <PredictionResult prediction={result.prediction} label={shape.label} /> : result.problem ? <ErrorMessage text={result.problem} /> : <p class="quiet">{hint}</p>}
      </div>
    </div>
  );
}
