// An experiment's summary card: its progress per device, or its result.

import { encodeId, submit } from "../api/client.js";
import { useOverview, useResource } from "../api/hooks.js";
import { ActionButton, ErrorMessage, KeyValueList, Link, ProgressBar, RelativeTime, waitText } from "../components.jsx";
import { DataEgressList } from "../fleet/data-egress.jsx";
import { capitalize, epsilonText, formatBytes, formatDuration, pluralize, qualityText } from "../format.js";
import { routeUrl } from "../route.js";
import { Chart } from "./chart.jsx";
import { StartButton } from "./start.jsx";
import { Downloads, useSignature } from "./version.jsx";

/** @import { Curve, Experiment, ModelSignature, Resource, RoundProgress } from "../types.js" */

/** Up to this many planned rounds, the chart's axis spans all of them from the start. */
const MAX_PLANNED_ROUNDS = 100;
const MAX_CATEGORIES_SHOWN = 5;

/** @param {string} id the experiment's id @returns {Resource<Curve>} */
export const useCurve = (id) =>
  useResource(`experiments/${encodeId(id)}/curve?points=500`, (change) => change.kind === "model" || (change.kind === "experiment" && change.id === id));

/** A progress bar for each device in a round. @param {{ work: RoundProgress | undefined }} props */
export function RoundProgressList({ work }) {
  if (work === undefined) return <p class="quiet">Starting the next round.</p>;
  return (
    <>
      <p class="quiet">{capitalize(work.text)}</p>
      <ul class="at-work" data-testid="at-work">
        {work.devices.map(({ proplet, done, text, waits }) => (
          <li key={proplet}>
            <Link to={["devices", proplet]} />
            <small class={waits && waits.reason !== "busy" ? "warning" : ""}>{waits ? waitText(waits) : text}</small>
            <ProgressBar value={done} max={1} label={`Progress of ${proplet}`} />
          </li>
        ))}
      </ul>
      {work.more > 0 && <p class="quiet">{`and ${pluralize(work.more, "more device")}`}</p>}
    </>
  );
}

/** Return an experiment's resource usage as labels and values. @param {Experiment} experiment @returns {[string, string | false][]} */
export const resourceUsage = ({ duration_s: time, traffic, cpu_s: cpu, epsilon }) => [
  ["Time", !!time && formatDuration(time)],
  ["Traffic", !!traffic && formatBytes(traffic)],
  ["CPU time", !!cpu && formatDuration(cpu)],
  ["Privacy budget spent", typeof epsilon === "number" && epsilonText(epsilon)],
];

/** Actions for an experiment's best version. @param {{ experiment: Experiment }} props */
function ResultActions({ experiment: { best, order: like, state, model_topic: newest, rounds_completed: done } }) {
  const name = newest?.match(/([^/]+)_v\d+$/)?.[1];
  if (best === null && name && done > 0 && state !== "failed") return <div class="acts result"><a class="small go" href={routeUrl("models", name)}>Choose a version</a></div>;
  if (best === null) return state === "failed" ? <div class="acts result"><StartButton like={like}>Try again…</StartButton></div> : null;
  return (
    <div class="acts result">
      <a class="small go" data-testid="try" href={routeUrl("models", best.model, best.version)}>Try it</a>
      <Downloads name={best.model} version={best.version} />
      <StartButton id="go-on" like={like} from={best.topic}>Continue training…</StartButton>
    </div>
  );
}

/** @param {{ experiment: Experiment, showName: boolean, work: RoundProgress | undefined }} props */
function Progress({ experiment, showName, work }) {
  const { experiment_id: id, state, far, rounds, rounds_completed: done, ended_at: ended } = experiment;
  return (
    <div class="row progress">
      <div>
        {showName && <h2><Link to={["experiments", id]} /></h2>}
        <p data-testid="far">
          {ended !== null && done === rounds ? `Finished: ${far}` : capitalize(far)}
          {ended !== null && <span class="quiet"> · <RelativeTime at={ended} /></span>}
        </p>
        {ended === null && <ProgressBar value={done + (work?.done ?? 0)} max={rounds} label={`Rounds of ${id}`} />}
      </div>
      {state === "running" && <ActionButton label={`Stop ${id}`} action={() => submit(`experiments/${encodeId(id)}/stop`, { reason: "stopped" })}>Stop</ActionButton>}
    </div>
  );
}

/** List the category names that a tabular model contains, by column. @param {ModelSignature | null} shape */
function categoriesIn(shape) {
  const columns = shape?.takes === "row" ? [...shape.inputs, { name: shape.label, words: shape.classes }] : [];
  const truncate = (/** @type {string[]} */ words) => `${words.slice(0, MAX_CATEGORIES_SHOWN).join(", ")}${words.length > MAX_CATEGORIES_SHOWN ? ` and ${(words.length - MAX_CATEGORIES_SHOWN).toLocaleString("en")} more` : ""}`;
  return columns.filter(({ words }) => words.length > 0).map(({ name, words }) => `The categories of “${name}”, stored in the model: ${truncate(words)}`);
}

/** An experiment's metrics, with per-device progress while it runs and data egress afterwards. @param {{ experiment: Experiment, work: RoundProgress | undefined, Heading: "h2" | "h3" }} props */
function Details({ experiment, work, Heading }) {
  const { accuracy, goal, leaves, rounds_completed: done, ended_at: ended } = experiment;
  const { data: shape } = useSignature(ended === null ? null : experiment.best);
  if (ended !== null && done === 0) return null;
  return (
    <div>
      <KeyValueList class="figures" of={[[accuracy === null ? "Current" : "Accuracy", ended === null && qualityText(experiment)], ["Goal", goal], ...resourceUsage(experiment)]} />
      {ended === null && <><Heading class="minor">Devices in this round</Heading>{experiment.waits ? <p class="quiet">None yet: the round has not started.</p> : <RoundProgressList work={work} />}</>}
      {ended !== null && leaves && <><Heading class="minor">Data egress per device</Heading><DataEgressList of={{ ...leaves, leaves: [...leaves.leaves, ...categoriesIn(shape)] }} isPast /></>}
    </div>
  );
}

/** @param {{ experiment: Experiment, showName?: boolean }} props showName: show the name, because the view's title does not */
export function ExperimentCard({ experiment, showName = false }) {
  const { experiment_id: id, verdict, rounds, ended_at: ended, current_round: round } = experiment;
  const { data: curve, problem, status } = useCurve(id);
  const work = useOverview().data?.at_work[round ?? ""];
  const isOver = ended !== null;
  const Heading = showName ? "h3" : "h2";
  return (
    <article class="card experiment" data-testid="experiment" data-state={experiment.state} aria-label={`Experiment ${id}`}>
      <Progress experiment={experiment} showName={showName} work={work} />
      <div class="halves">
        <div>
          <div class="headline" data-testid="trend" data-tone={verdict?.tone}>
            <Heading>{verdict?.headline ?? "Not evaluated yet"}</Heading>
            <p class="quiet">{verdict?.detail}{verdict?.headline.includes(", from ") && " “From” is the model before round 1."}{experiment.measuring && " The last version is still being evaluated."}</p>
          </div>
          {isOver && <ResultActions experiment={experiment} />}
          {curve && (curve.rounds.length > 0 || !isOver) && <Chart series={[{ id, curve }]} goal={experiment.goal_accuracy} upTo={isOver || rounds > MAX_PLANNED_ROUNDS ? 0 : rounds} />}
          <ErrorMessage text={status === 0 ? "" : problem} />
        </div>
        <Details experiment={experiment} work={work} Heading={Heading} />
      </div>
    </article>
  );
}
