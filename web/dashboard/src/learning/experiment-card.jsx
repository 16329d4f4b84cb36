// An experiment's summary card: its progress per device, or its result.

import { encodeId, submit } from "../api/client.js";
import { useOverview, useResource } from "../api/hooks.js";
import { ActionButton, ErrorMessage, KeyValueList, Link, ProgressBar, RelativeTime, waitText } from "../components.jsx";
import { DataEgressList } from "../fleet/data-egress.jsx";
import { capitalize, epsilonText, formatDuration, formatMetric, pluralize, trafficText } from "../format.js";
import { routeUrl } from "../route.js";
import { metricNames } from "./axes.js";
import { Chart } from "./chart.jsx";
import { NoticeList } from "./notices.jsx";
import { ResumeButton } from "./resume.jsx";
import { StartButton } from "./start.jsx";
import { Downloads, useSignature } from "./version.jsx";

/** @import { Curve, Experiment, ModelSignature, Resource, RoundProgress } from "../types.js" */

/** Up to this many planned rounds, the chart's axis spans all of them from the start. */
const MAX_PLANNED_ROUNDS = 100;
const MAX_CATEGORIES_SHOWN = 5, MAX_METRICS_SHOWN = 8;
const WAIT_LABELS = /** @type {Record<string, string>} */ ({
  pending: "awaits its owner’s approval", receiving: "is receiving the request", installing: "is installing the project", offline: "is offline", working: "is working",
  rejected: "rejected the request", withdrawn: "withdrew its consent", failed: "could not install the project", undelivered: "did not receive the request", blocked: "is blocked", unsupported: "cannot run projects",
});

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
export const resourceUsage = ({ duration_s: time, cpu_s: cpu, epsilon, ...rest }) => [
  ["Time", !!time && formatDuration(time)],
  ["Traffic", trafficText(rest)],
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
        {ended === null && !experiment.waiting && <ProgressBar value={done + (work?.done ?? 0)} max={rounds} label={`Rounds of ${id}`} />}
      </div>
      {ended === null && state !== "stopping" && <ActionButton label={`Stop ${id}`} action={() => submit(`experiments/${encodeId(id)}/stop`, { reason: "stopped" })}>Stop</ActionButton>}
      {ended === null && state === "stopping" && (
        <ActionButton label={`Stop ${id} now`} confirmText="The current round is cancelled, and its training is lost." isDanger action={() => submit(`experiments/${encodeId(id)}/stop`, { reason: "stopped", now: true })}>Stop now</ActionButton>
      )}
      {ended !== null && experiment.current_round && !experiment.measuring && <ResumeButton experiment={experiment} />}
    </div>
  );
}

/** List the category names that a tabular model contains, by column. @param {ModelSignature | null} shape */
function categoriesIn(shape) {
  const columns = shape?.takes === "row" ? [...shape.inputs, { name: shape.label, words: shape.classes }] : [];
  const truncate = (/** @type {string[]} */ words) => `${words.slice(0, MAX_CATEGORIES_SHOWN).join(", ")}${words.length > MAX_CATEGORIES_SHOWN ? ` and ${(words.length - MAX_CATEGORIES_SHOWN).toLocaleString("en")} more` : ""}`;
  return columns.filter(({ words }) => words.length > 0).map(({ name, words }) => `The categories of “${name}”, stored in the model: ${truncate(words)}`);
}

/** The devices that an unfinished experiment is waiting for or training on. @param {{ experiment: Experiment, work: RoundProgress | undefined, Heading: "h2" | "h3" }} props */
function Devices({ experiment: { waiting, waits }, work, Heading }) {
  if (!waiting) return <><Heading class="minor">Devices in this round</Heading>{waits ? <p class="quiet">None yet: the round has not started.</p> : <RoundProgressList work={work} />}</>;
  return (
    <>
      <Heading class="minor">{waiting.needed > 0 ? `Devices: ${waiting.ready} ready, ${waiting.needed} needed` : "Devices"}</Heading>
      <ul class="at-work">{Object.entries(waiting.devices).map(([name, step]) => <li key={name}><Link to={["devices", name]} /><small>{WAIT_LABELS[step] ?? step}</small></li>)}</ul>
    </>
  );
}

/** An experiment's metrics, cost and data egress, with per-device progress while it runs. @param {{ experiment: Experiment, names: string[], work: RoundProgress | undefined, Heading: "h2" | "h3" }} props */
function Details({ experiment, names, work, Heading }) {
  const { goal, leaves, result, rounds_completed: done, ended_at: ended } = experiment;
  const isOver = ended !== null;
  const { data: shape } = useSignature(isOver ? experiment.best : null);
  if (isOver && done === 0) return null;
  const isRecommended = !experiment.promotion || experiment.best?.topic === result?.best?.topic;
  const [title, metrics] = isOver && result?.best && isRecommended ? ["Best version", result.best.metrics] : ["Latest evaluation", experiment.metrics];
  const shown = names.filter((name) => Object.hasOwn(metrics, name)).slice(0, MAX_METRICS_SHOWN);
  return (
    <div>
      {shown.length > 0 && <><Heading class="minor">{title}</Heading><KeyValueList class="figures" of={shown.map((name) => [name, formatMetric(metrics[name], name)])} /></>}
      <KeyValueList class="figures" of={[["Goal", goal], ...resourceUsage(experiment)]} />
      {!isOver && <Devices experiment={experiment} work={work} Heading={Heading} />}
      {leaves && (
        <details class="egress">
          <summary data-testid="egress">{`Privacy: data that ${isOver ? "left" : "leaves"} each device`}</summary>
          <DataEgressList of={{ ...leaves, leaves: [...leaves.leaves, ...categoriesIn(shape)] }} isPast={isOver} />
        </details>
      )}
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
          {curve && <Chart series={[{ id, curve }]} goal={experiment.goal_accuracy} upTo={isOver || rounds > MAX_PLANNED_ROUNDS ? 0 : rounds} />}
          <ErrorMessage text={status === 0 ? "" : problem} />
        </div>
        <Details experiment={experiment} names={metricNames(curve ? [curve] : [])} work={work} Heading={Heading} />
      </div>
      <NoticeList notices={experiment.notices.filter(({ level }) => !showName || level !== "info")} failures={showName ? [] : experiment.failure_summaries} />
    </article>
  );
}
