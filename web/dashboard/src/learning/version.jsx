// The model version view: inference, downloads and lineage.

import { download, encodeId, submit } from "../api/client.js";
import { useAction, useResource } from "../api/hooks.js";
import { ActionButton, EmptyState, ErrorMessage, KeyValueList, Link, LoadingState, Section, View } from "../components.jsx";
import { capitalize, formatBytes, pluralize, roundName } from "../format.js";
import { lazy } from "../lazy.jsx";
import { navigate, routeUrl } from "../route.js";
import { ofModel } from "./models.jsx";
import { PromoteButton } from "./serving.jsx";
import { StartButton } from "./start.jsx";

/** @import { Model, ModelSignature, Resource, VersionDetails } from "../types.js" */

const Inference = lazy(async () => (await import("./inference.jsx")).Inference);

const MAX_TENSORS_SHOWN = 20;

/** @param {string} name @param {number} version */
const versionPath = (name, version) => `models/${encodeId(name)}/versions/${version}`;

/** Load a version's inputs and outputs. @param {{ model: string, version: number } | null} target @returns {Resource<ModelSignature>} */
export const useSignature = (target) => useResource(target && `${versionPath(target.model, target.version)}/shape`);

/** @param {{ name: string, version: number }} props */
export function Downloads({ name, version }) {
  const path = versionPath(name, version);
  const { isBusy, problem, run } = useAction();
  const { data: shape } = useSignature({ model: name, version });
  const hasOnnx = Boolean(shape?.layers) || shape?.takes === "row";
  return (
    <>
      <a class="small" href={`api/v1/${path}/file`} download data-testid="download">Download</a>
      {hasOnnx && <button type="button" class="small" disabled={isBusy} data-testid="onnx" onClick={() => run(() => download(`${path}/file?format=onnx`, `${name}_v${version}.onnx`))}>Download as ONNX</button>}
      {hasOnnx && <small class="last">The default download (safetensors) is for Roost or Python. Use ONNX to embed the model in another application.</small>}
      <ErrorMessage text={problem} />
    </>
  );
}

/** @param {{ name: string, about: VersionDetails }} props */
function Origin({ name, about: { made, promise, round_id: round, experiment_id: experiment, devices, ancestors } }) {
  const list = (/** @type {import("preact").JSX.Element[]} */ links) => links.length > 0 && <ul class="inline">{links.map((link, n) => <li key={n}>{link}</li>)}</ul>;
  return (
    <div class="card">
      <p class="row">{made}</p>
      <KeyValueList
        of={[
          ["Experiment", experiment && <Link to={["experiments", experiment]} />],
          ["Round", round && <Link to={["rounds", round]}>{capitalize(roundName(round))}</Link>],
          ["Privacy", promise],
          ["Devices", list(devices.map((device) => <Link to={["devices", device]} />))],
          ["Ancestors", ancestors.length > 0 && <ul>{ancestors.map(({ text, version }) => <li key={text}>{version === null ? capitalize(text) : <Link to={["models", name, version]}>{capitalize(text)}</Link>}</li>)}</ul>],
        ]}
      />
    </div>
  );
}

/** @param {{ shape: ModelSignature, size: number }} props */
function Layers({ shape: { layers, tensors, parameters }, size }) {
  /** @type {[string, string][]} */
  const rows = layers?.map((width, n) => (n === 0 ? ["Input", pluralize(width, "number")] : n === layers.length - 1 ? ["Output", pluralize(width, "number")] : [`Hidden layer ${n}`, pluralize(width, "neuron")]))
    ?? tensors.slice(0, MAX_TENSORS_SHOWN).map(({ name, shape }) => [name, shape.join(" × ") || "1"]);
  const more = !layers && tensors.length > MAX_TENSORS_SHOWN && pluralize(tensors.length - MAX_TENSORS_SHOWN, "more tensor");
  return <div class="card"><KeyValueList of={[...rows, ["Not shown", more], ["Total", `${pluralize(parameters, "parameter")}, ${formatBytes(size)}`]]} /></div>;
}

/** @param {{ model: Model, stored: Model["versions"][number] }} props */
function Version({ model, stored: { version, topic, size, proposed_by: proposer } }) {
  const { name, latest, best, production } = model;
  const path = versionPath(name, version);
  /** @type {Resource<VersionDetails>} */
  const resource = useResource(`${path}/about`, ofModel(name));
  const shape = useSignature({ model: name, version });
  const { data: about } = resource;
  const { data: experiment } = useResource(about?.experiment_id ? `experiments/${encodeId(about.experiment_id)}` : null);
  const rollBack = async () => navigate(routeUrl("models", name, (await submit(`models/${encodeId(name)}/rollback`, { version })).version));
  return (
    <>
      <p class="lead" data-testid="quality">
        {about && capitalize(about.quality ?? "not evaluated yet")}
        {version === production && <span class="tag">production</span>}
        {version === best && <span class="tag">best</span>}
        {version === latest && <span class="tag">newest</span>}
      </p>
      {proposer && <p class="quiet" data-testid="proposal">{`This version is a proposal by analyst ${proposer}. ${name} is protected, so the experiments of administrators and operators ignore the proposal until one of them promotes it.`}</p>}
      <div class="acts result">
        <Downloads name={name} version={version} />
        <StartButton like={experiment?.order} from={topic}>Continue training…</StartButton>
        {version !== production && <PromoteButton model={model} version={version} />}
        {version !== latest && (
          <ActionButton confirmText={`The next rounds will start from the weights of version ${version} of ${name}. Nothing is deleted: they are published as version ${latest + 1}.`} action={rollBack}>Roll back to this version</ActionButton>
        )}
      </div>
      <div class="both">
        <Section id="trial" title="Try it">
          {shape.data === null ? <LoadingState resource={shape} /> : shape.data.takes ? <Inference path={path} shape={shape.data} /> : <EmptyState>This model was created by a training script, and only that script can run it.</EmptyState>}
        </Section>
        <div>
          <Section id="origin" title="Origin">{about ? <Origin name={name} about={about} /> : <LoadingState resource={resource} />}</Section>
          {shape.data && <Section id="layers" title="Layers"><Layers shape={shape.data} size={size} /></Section>}
        </div>
      </div>
    </>
  );
}

/** @param {{ name: string, version: string }} props `version` is a number, `best` or `latest` */
export function VersionView({ name, version: selector }) {
  /** @type {Resource<Model>} */
  const resource = useResource(`models/${encodeId(name)}`, ofModel(name));
  const { data: model } = resource;
  const number = selector === "best" || selector === "latest" ? model?.[selector] ?? model?.latest : Number(selector);
  const stored = model?.versions.find(({ version }) => version === number);
  return (
    <View title={`${name}, version ${stored?.version ?? selector}`} parent={[`All versions of ${name}`, routeUrl("models", name)]}>
      {model && stored ? <Version key={stored.version} model={model} stored={stored} /> : model ? <EmptyState>This version is no longer stored, or does not exist yet.</EmptyState> : <LoadingState resource={resource} />}
    </View>
  );
}
