// The model list and the model view, with each model's version graph.

import { useState } from "preact/hooks";

import { encodeId } from "../api/client.js";
import { ofKind, useIsOperator, useResource } from "../api/hooks.js";
import { EmptyState, Link, LoadingState, Section, ShowMore, View, usePagination } from "../components.jsx";
import { epsilonText, formatPercent, metricsText, roundName } from "../format.js";
import { routeUrl } from "../route.js";
import { metricNames, objectiveMetric } from "./axes.js";
import { Chart } from "./chart.jsx";
import { Serving } from "./serving.jsx";
import { layOutVersions } from "./version-graph.js";

/** @import { GraphNode } from "./version-graph.js" */
/** @import { Change, Curve, Model, Resource, Version } from "../types.js" */

const LANE_WIDTH = 14;

/** @param {{ node: GraphNode, width: number }} props */
function GraphLines({ node: { lane, above, hasParent, past }, width }) {
  const x = (/** @type {number} */ index) => index * LANE_WIDTH + LANE_WIDTH / 2;
  return (
    <svg class="lines" width={width * LANE_WIDTH} style={{ left: "12px" }} aria-hidden="true">
      {past.map((index) => <line key={index} x1={x(index)} x2={x(index)} y1="0" y2="100%" />)}
      {above.map((index) => <line key={`a${index}`} x1={x(index)} x2={x(lane)} y1="0" y2="50%" />)}
      {hasParent && <line x1={x(lane)} x2={x(lane)} y1="50%" y2="100%" />}
      <circle cx={x(lane)} cy="50%" r="4.5" />
    </svg>
  );
}

/** Describe a version's origin. @param {Version} version */
function origin({ publish_id: id, parent }) {
  if (parent === null) return "untrained";
  return id.startsWith("rollback:") ? `rollback to version ${parent}` : roundName(id);
}

/** @param {Version} version @param {string} metric the objective's metric */
function quality({ evaluation, test }, metric) {
  const [heldOut, tested] = [evaluation, test].map((metrics) => metricsText(metrics, metric));
  const isAccuracy = heldOut.endsWith("%"), worst = evaluation.accuracy_worst_tenth;
  const unequal = isAccuracy && worst !== undefined && `${formatPercent(worst)} for the worst 10% of devices`;
  return [isAccuracy ? `${heldOut} accuracy` : heldOut, unequal, tested && `${tested} on the test set`].filter(Boolean).join(", ");
}

/** @param {{ model: Model, first: number }} props `first` is the number of versions shown initially */
function VersionGraph({ model: { name, versions, latest, best, production, objective }, first }) {
  const [limit, setLimit] = useState(first);
  const nodes = layOutVersions(versions);
  const shown = nodes.slice(0, limit);
  const width = 1 + Math.max(0, ...shown.flatMap(({ lane, past, above }) => [lane, ...past, ...above]));
  return (
    <div class="card family">
      <ol>
        {shown.map((node) => {
          const { version, privacy, proposed_by: proposer } = node.version;
          return (
            <li key={version} class="version" style={{ paddingLeft: `${width * LANE_WIDTH + 22}px` }}>
              <GraphLines node={node} width={width} />
              <Link to={["models", name, version]}>{`Version ${version}`}</Link>
              {version === latest && <span class="tag">newest</span>}
              {version === best && <span class="tag">best</span>}
              {version === production && <span class="tag">production</span>}
              {proposer && <span class="tag">{`proposed by ${proposer}`}</span>}
              <p class="quiet">{[quality(node.version, objectiveMetric(objective)), privacy && epsilonText(privacy.epsilon), origin(node.version)].filter(Boolean).join(" · ")}</p>
            </li>
          );
        })}
      </ol>
      <ShowMore shown={limit} total={nodes.length} noun="version" onMore={() => setLimit(limit + 50)} />
    </div>
  );
}

/** @param {{ model: Model }} props */
const TryBest = ({ model: { name, best, latest } }) => <a class="small" href={routeUrl("models", name, best ?? latest)}>{`Try version ${best ?? latest}, the ${best === null ? "newest" : "best"}`}</a>;

/** @param {string} name @returns {(change: Change) => boolean} */
export const ofModel = (name) => ({ kind, id }) => kind === "model" && id === name;

/** @param {{ name: string }} props */
export function ModelView({ name }) {
  /** @type {Resource<Model>} */
  const resource = useResource(`models/${encodeId(name)}`, ofModel(name));
  /** @type {Resource<Curve>} */
  const { data: curve } = useResource(`models/${encodeId(name)}/curve?points=500`, ofModel(name));
  return (
    <View title={name} parent={["Models", "#/models"]} aside={resource.data && <TryBest model={resource.data} />}>
      {resource.data && resource.data.production !== null && <Serving model={resource.data} />}
      {resource.data === null ? <LoadingState resource={resource} /> : (
        <div class="both wide">
          <Section id="curve" title="Metrics by version">
            {curve && (metricNames([curve]).length > 0 || curve.epsilon?.some(Boolean)) ? <div class="card padded"><Chart series={[{ id: name, curve }]} noun="Version" /></div> : <EmptyState>No version has metrics yet.</EmptyState>}
          </Section>
          <Section id="models" title="Versions"><VersionGraph model={resource.data} first={10} /></Section>
        </div>
      )}
    </View>
  );
}

export function ModelsView() {
  const { resource, pages } = usePagination("models", {}, 12, ofKind("model"));
  /** @type {Model[]} */
  const models = resource.data?.items ?? [];
  return (
    <View title="Models" aside={useIsOperator() && <a class="small" href="#/begin" data-testid="new-model">New model</a>}>
      {resource.data === null && <LoadingState resource={resource} />}
      {resource.data?.total === 0 && <EmptyState>No models yet. <a href="#/begin">Start with the digits demo or your own data.</a></EmptyState>}
      <div class="both" id="models">
        {models.map((model) => (
          <section key={model.name} class="model">
            <header><h2><Link to={["models", model.name]} /></h2><TryBest model={model} /></header>
            <VersionGraph model={model} first={3} />
          </section>
        ))}
      </div>
      {pages}
    </View>
  );
}
