// The dialog that starts an experiment or a round, with the available devices, datasets and models.

import { useState } from "preact/hooks";

import { encodeId, submit } from "../api/client.js";
import { ofKind, useAction, useIsOperator, useResource } from "../api/hooks.js";
import { Dialog, ErrorMessage } from "../components.jsx";
import { Checkbox, Field, ID_CONSTRAINTS, SegmentedControl, Select, useForm } from "../fields.jsx";
import { DevicePicker } from "../fleet/device-picker.jsx";
import { epsilonText, metricsText, parseVersionTopic, pluralize } from "../format.js";
import { navigate, routeUrl } from "../route.js";
import { objectiveMetric } from "./axes.js";
import { launchExperiment } from "./launch.js";
import { buildRequest, inheritedSettings, initialValues, privacyNotice } from "./request.js";

/** @import { ComponentChildren } from "preact" */
/** @import { Options } from "../fields.jsx" */
/** @import { Model, Page, Proplet, Resource, Version } from "../types.js" */
/** @import { FormValues } from "./request.js" */
/** @typedef {{ values: FormValues, set: (change: Partial<FormValues>) => void, bind: (name: keyof FormValues) => { name: string, value: string, onChange: (value: string) => void } }} Form */

const STRATEGIES = ["fedadagrad", "fedadam", "fedavg", "fedavgm", "fednova", "fedyogi", "median", "multikrum", "normclip", "trimmedmean"];

/** @param {Model} model @returns {Options} */
const versionOptions = ({ name, latest, best, versions, objective }) => versions.toReversed().map(({ version, topic, parent, evaluation }) => [
  topic, [`${name} v${version}`, parent === null ? "untrained" : metricsText(evaluation, objectiveMetric(objective)), parent !== null && (version === best ? "best" : version === latest && "newest")].filter(Boolean).join(", "),
]);

/** Return the best version of the most recently trained model, or else of the first model. @param {Model[]} models @param {string | null} last a version's topic */
function defaultBaseVersion(models, last) {
  const model = models.find(({ name }) => name === parseVersionTopic(last)[0]) ?? models[0];
  return model?.versions.find(({ version }) => version === (model.best ?? model.latest))?.topic ?? "";
}

/** @param {Form & { versions: Version[] }} props `versions` are those of the selected model */
function PrivacyFields({ values, set, bind, versions }) {
  const base = versions.find(({ topic }) => topic === values.model);
  const untrained = versions.find(({ parent }) => parent === null);
  const isNonPrivate = base !== undefined && base !== untrained && !base.privacy;
  const addNoise = (/** @type {boolean} */ isNoisy) => set({ isNoisy, ...(isNoisy && { epochs: "", lr: "", batch: "", ...(isNonPrivate && untrained && { model: untrained.topic }) }) });
  const spent = base?.privacy ? `The budget covers all rounds of a model, and this version has already spent ${epsilonText(base.privacy.epsilon)}.` : "Training starts from an untrained version, because earlier training without noise cannot be made private.";
  return (
    <fieldset class="privacy">
      <legend>Privacy</legend>
      <p class="quiet" data-testid="readable">{privacyNotice(values)}</p>
      <Checkbox name="summed" checked={values.isSecureAggregation} onChange={(isSecureAggregation) => set({ isSecureAggregation })}>Secure aggregation: the server sees only the sum of at least three devices’ updates</Checkbox>
      <Checkbox id="noisy" checked={values.isNoisy} onChange={addNoise}>Differential privacy: add noise to limit what the model reveals about any single row</Checkbox>
      {values.isNoisy && (
        <div class="fields">
          <Field label="Privacy budget (epsilon, ε)" type="number" min="0.1" max="100" step="any" required {...bind("epsilon")} hint={`1 is a strong guarantee and 8 a weak one. Noise reduces accuracy, especially on small datasets. ${isNonPrivate ? "Choose a version that is untrained or was trained with differential privacy." : spent}`} />
        </div>
      )}
    </fieldset>
  );
}

/** @param {Form} props */
const HyperparameterFields = ({ values: { isNoisy }, bind }) => (
  <details class="more">
    <summary>Hyperparameters</summary>
    <div class="fields">
      <Field label="Local epochs" type="number" min="1" placeholder={isNoisy ? "automatic" : "1"} {...bind("epochs")} />
      <Field label="Learning rate" type="number" min="0" step="any" placeholder={isNoisy ? "automatic" : "0.1"} {...bind("lr")} />
      <Field label="Batch size" type="number" min="1" placeholder={isNoisy ? "automatic" : "32"} {...bind("batch")} />
    </div>
  </details>
);

/** @param {Form & { devices: Proplet[], invited: number }} props */
const AggregationFields = ({ values, set, bind, devices, invited }) => (
  <details class="more">
    <summary>{values.isExperiment ? "Quorum, aggregation and early stopping" : "Quorum and aggregation"}</summary>
    <div class="fields">
      <Field label="Quorum (updates required)" type="number" min="1" max={Math.max(1, invited)} placeholder={`all ${invited}`} {...bind("updates")} />
      <Field label="Round timeout (seconds)" type="number" min="1" step="any" placeholder="300" {...bind("timeout")} />
      <Field label="Aggregation strategy" list="strategies" placeholder="fedavg" pattern="\s*\w+(:\w+=[\-+.\deE]+(,\w+=[\-+.\deE]+)*)?\s*" title="A strategy, such as median, or with settings: fedadam:lr=0.02" {...bind("strategy")} />
      <datalist id="strategies">{STRATEGIES.map((name) => <option key={name} value={name} />)}</datalist>
      <Select label="If a version is much worse" name="worse" value={values.rollsBack ? "back" : "keep"} options={[["keep", "warn and keep it"], ["back", "roll back to the previous one"]]} onChange={(value) => set({ rollsBack: value === "back" })} />
      {values.isExperiment && (
        <>
          <Field label="Devices per round" type="number" min="1" max={Math.max(1, invited)} placeholder={`all ${invited}`} {...bind("perRound")} />
          <Select label="Device with a test set" options={[["", "none"], ...devices.map(({ proplet }) => /** @type {[string, string]} */ ([proplet, proplet]))]} {...bind("testOn")} />
          <Field label="Objective" placeholder="automatic" pattern="(max|min):\S.*" title="max: or min: and a metric, such as max:val/dice" {...bind("objective")} />
          <Field label="Target accuracy (0 to 1)" type="number" min="0" max="1" step="any" placeholder="none" {...bind("accuracy")} />
          <Field label="Patience (rounds without improvement)" type="number" min="1" placeholder="none" {...bind("patience")} />
        </>
      )}
    </div>
  </details>
);

/**
 * Return the form's state: the user's edits, over the values of `like` or of the request that produced the version.
 * @param {Model[]} models @param {Record<string, any> | null} like @param {string} from
 */
function useStartForm(models, like, from) {
  const { form: changed, set } = useForm(/** @type {Partial<FormValues>} */ ({}));
  const { data: last } = useResource("experiments?limit=5");
  const [defaultModel, setDefaultModel] = useState(""); // fixed once, so that running experiments do not change the selection
  if (defaultModel === "" && last !== null && models.length > 0) setDefaultModel(defaultBaseVersion(models, last.items[0]?.model_topic ?? null));
  const model = changed.model || from || initialValues(like).model || defaultModel;
  const [name] = parseVersionTopic(model);
  const versions = models.find((candidate) => candidate.name === name)?.versions ?? [];
  const experimentIds = [...versions.filter(({ topic }) => topic === model), ...versions.toReversed()].map(({ publish_id: id }) => /^(.+):\d+$/.exec(id)?.[1]);
  const originId = like ? undefined : experimentIds.find(Boolean);
  const path = originId ? `experiments/${encodeId(originId)}` : null;
  const origin = useResource(path);
  const base = like ?? (origin.path === path && origin.data?.order ? inheritedSettings(origin.data.order) : null);
  const values = { ...initialValues(base), ...(from && { accuracy: "" }), ...changed, model }; // an earlier target may already have been reached
  /** @type {Form["bind"]} */
  const bind = (field) => ({ name: field, value: String(values[field]), onChange: (value) => set({ [field]: value }) });
  return { form: { values, set, bind }, base, versions, isKnown: model !== "" && origin.path === path };
}

/** Return the default participants: all devices with the dataset, or all devices if none has it, since a program may bring its own. @param {Page<Proplet> | null} online @param {FormValues} values */
function defaultParticipants(online, { data, testOn, isExperiment }) {
  const devices = (online?.items ?? []).filter(({ drain }) => !drain);
  const trainers = devices.filter(({ proplet }) => !isExperiment || proplet !== testOn); // the test device trains only if selected by name
  const withDataset = trainers.filter(({ mounts }) => mounts.includes(data)).map(({ proplet }) => proplet);
  const isAll = online?.next !== null || withDataset.length === 0 || withDataset.length === trainers.length;
  const count = online?.next ? online.total : isAll ? trainers.length : withDataset.length;
  return { devices, count, names: isAll ? null : withDataset, lacksData: online?.next === null && devices.length > 0 && withDataset.length === 0 };
}

/** @param {{ count: number, isBusy: boolean, none: string }} props */
const SubmitButton = ({ count, isBusy, none }) => (
  <button class="main" type="submit" disabled={isBusy || count === 0} data-testid="start-go">
    {isBusy ? "Please wait…" : count === 0 ? none : `Start with ${pluralize(count, "device")}`}
  </button>
);

/** @param {{ like: Record<string, any> | null, from: string, models: Model[], onClose: () => void }} props */
function StartForm({ like, from, models, onClose }) {
  /** @type {Resource<Page<Proplet>>} */
  const { data: online } = useResource("proplets?status=online&limit=1000");
  const { form, base, versions, isKnown } = useStartForm(models, like, from);
  const { values, set, bind } = form;
  const { isBusy, problem, run } = useAction();
  const { devices, count, names, lacksData } = defaultParticipants(online, values);
  // Reuse the earlier participants, so that the results are comparable.
  const previous = devices.map(({ proplet }) => proplet).filter((name) => like?.participants?.includes(name));
  const [picked, pick] = useState(/** @type {string[] | null | undefined} */ (undefined));
  const chosen = picked === undefined ? (previous.length > 0 && previous.length < count ? previous : null) : picked;
  const invited = chosen?.length ?? count;
  const start = (/** @type {Event} */ event) => {
    event.preventDefault();
    run(async () => {
      const fields = buildRequest({ ...values, chosen: chosen ?? names }, base);
      if (values.isExperiment) await launchExperiment("experiments", fields, parseVersionTopic(values.model)[0] ?? "run");
      else navigate(routeUrl("rounds", (await submit("rounds", fields)).round_id));
      onClose();
    });
  };
  const data = [...new Set(devices.flatMap(({ mounts }) => mounts))].sort();
  return (
    <form onSubmit={start} data-testid="start-form">
      <SegmentedControl label="What to start" name="kind" value={values.isExperiment ? "experiment" : "round"} options={[["experiment", "Experiment"], ["round", "One round"]]} onChange={(kind) => set({ isExperiment: kind === "experiment" })} />
      <p class="quiet">
        {`In a round, each device trains the model on its own data, and their updates are aggregated into the next version.${values.isExperiment ? " An experiment is a sequence of rounds." : ""} `}
        {!like && <a href="#/begin" onClick={onClose}>Or create a new model.</a>}
      </p>
      <div class="fields">
        <Select label="Base model" required options={models.flatMap(versionOptions)} {...bind("model")} />
        <Select label="Dataset" options={data.map((name) => [name, name])} {...bind("data")} />
        {values.isExperiment && <Field label="Rounds" type="number" min="1" max="100000" required {...bind("rounds")} />}
        <Field label="Name" placeholder="automatic" {...ID_CONSTRAINTS} {...bind("name")} />
      </div>
      {lacksData && <p class="warning">{`No online device has a dataset named “${values.data}”.`}</p>}
      <DevicePicker devices={devices} all={`All online devices${names ? " with this dataset" : ""} (${count.toLocaleString("en")})`} chosen={chosen} onChange={pick} />
      {values.isExperiment && <Checkbox id="baselines" checked={values.hasLocalBaselines} onChange={(hasLocalBaselines) => set({ hasLocalBaselines })}>Local baselines: also train each device alone, to see whether federation helps. This doubles the training time, and cannot be combined with the privacy options</Checkbox>}
      <PrivacyFields {...form} versions={versions} />
      <HyperparameterFields {...form} />
      <AggregationFields {...form} devices={devices} invited={invited} />
      <ErrorMessage text={problem} />
      <SubmitButton count={invited} isBusy={isBusy || online === null || !isKnown} none={chosen ? "Choose a device" : "No device is online"} />
    </form>
  );
}

/** @param {{ like: Record<string, any> | null, from: string, onClose: () => void }} props */
function StartDialog({ like, from, onClose }) {
  /** @type {Resource<Page<Model>>} */
  const { data: models } = useResource("models?limit=100", ofKind("model"));
  if (models?.total === 0) {
    onClose();
    navigate("#/begin");
  }
  return models?.total ? (
    <Dialog title={from ? "Continue training" : like ? "Run again" : "Start training"} onClose={onClose} isWide>
      <StartForm like={like} from={from} models={models.items} onClose={onClose} />
      <button class="main soft" type="button" onClick={onClose}>Cancel</button>
    </Dialog>
  ) : null;
}

/**
 * @param {{ like?: Record<string, any> | null, from?: string, id?: string, class?: string, children: ComponentChildren }} props
 *   like: an earlier request to copy fields from; from: a base version that overrides that request's
 */
export function StartButton({ like = null, from = "", id, class: className = "small", children }) {
  const [isOpen, setOpen] = useState(false);
  if (!useIsOperator()) return null;
  return (
    <>
      <button type="button" class={className} data-testid={id} onClick={() => setOpen(true)}>{children}</button>
      {isOpen && <StartDialog like={like} from={from} onClose={() => setOpen(false)} />}
    </>
  );
}
