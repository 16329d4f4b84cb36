// The experiment view.

import { encodeId } from "../api/client.js";
import { useResource } from "../api/hooks.js";
import { KeyValueList, LoadingState, Section, View } from "../components.jsx";
import { parseVersionTopic } from "../format.js";
import { routeUrl } from "../route.js";
import { DeviceResults } from "./device-results.jsx";
import { ExperimentCard } from "./experiment-card.jsx";
import { LastRound } from "./rounds.jsx";
import { labeledSettings } from "./setting-labels.js";
import { StartButton } from "./start.jsx";

/** @import { Experiment, Resource } from "../types.js" */

/** @param {string} id @returns {Resource<Experiment>} */
export const useExperiment = (id) =>
  useResource(`experiments/${encodeId(id)}`, (change) => change.kind === "model" || change.id === id || change.id.startsWith(`${id}:`));

/** A link that compares an experiment with the previous one on the same model. @param {{ experiment: Experiment }} props */
function CompareWithPrevious({ experiment: { experiment_id: id, model_topic: topic } }) {
  /** @type {Experiment[]} */
  const all = useResource("experiments?limit=20").data?.items ?? [];
  const index = all.findIndex((other) => other.experiment_id === id);
  const earlier = all.find((other, n) => topic && index >= 0 && n > index && parseVersionTopic(other.model_topic)[0] === parseVersionTopic(topic)[0])?.experiment_id;
  return earlier ? <a class="small" href={routeUrl("compare", id, earlier)}>Compare with previous</a> : null;
}

/** @param {{ id: string }} props */
export function ExperimentView({ id }) {
  const resource = useExperiment(id);
  const { data: experiment } = resource;
  return (
    <View title={id} parent={["Experiments", "#/experiments"]} aside={experiment && <>{experiment.ended_at !== null && <CompareWithPrevious experiment={experiment} />}{experiment.rounds_completed > 0 && <a class="small" data-testid="report" href={`api/v1/experiments/${encodeId(id)}/report`} download>Download report</a>}<StartButton id="again" like={experiment.order}>Run again with different settings…</StartButton></>}>
      {experiment === null ? <LoadingState resource={resource} /> : (
        <>
          <ExperimentCard experiment={experiment} />
          <DeviceResults experiment={experiment} />
          <div class="both">
            {!experiment.waiting && <LastRound experiment={id} />}
            <div>
              {Object.keys(experiment.settings).length > 0 && <Section id="settings" title="Settings"><div class="card"><KeyValueList of={labeledSettings(experiment.settings)} /></div></Section>}
            </div>
          </div>
        </>
      )}
    </View>
  );
}
