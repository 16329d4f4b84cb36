// A round's timeline: each device's phases, and the stragglers.

import { useState } from "preact/hooks";

import { useClock } from "../api/hooks.js";
import { Link, RelativeTime, ShowMore, VersionLink, waitText } from "../components.jsx";
import { capitalize, formatDuration, isLocalBaseline, pluralize, trafficText } from "../format.js";
import { NoticeList, TaskLink } from "./notices.jsx";
import { bySlowness, doneAt, evaluationText, stalenessText, startTime, stragglerSummary, timeTaken, verdictText } from "./stragglers.js";

/** @import { Failure, Lane, Round, Timeline } from "../types.js" */

const INITIAL_LANES = 10;
const PHASES = /** @type {Record<string, string>} */ ({ preparing: "Preparing", aggregating: "Aggregating the updates", publishing: "Storing the new model" });
const BAR_LABELS = /** @type {Record<string, string>} */ ({
  waiting: "Queued",
  fetching: "Downloading the model and program",
  training: "Training",
  uploading: "Uploading its update",
  sent: "Sent its update",
  refused: "Failed or rejected",
  late: "Too late",
});

/**
 * @param {{ lane: Lane, from: number, to: number, kth: number | null, isSlowest: boolean, failure?: Failure }} props
 */
function DeviceLane({ lane, from, to, kth, isSlowest, failure }) {
  const at = (/** @type {number} */ time) => `${Math.max(0, Math.min(100, (100 * (time - from)) / Math.max(0.001, to - from)))}%`;
  const last = lane.bars[lane.bars.length - 1];
  const status = doneAt(lane) === null ? capitalize(lane.waits ? waitText(lane.waits) : lane.text ?? BAR_LABELS[last?.state] ?? "not started") : formatDuration(timeTaken(lane, from));
  const evaluation = evaluationText(lane);
  const verdict = failure?.detail || stalenessText(lane) || verdictText(lane.verdict);
  return (
    <li class={isSlowest ? "lane slowest" : "lane"}>
      <span class="name"><Link to={["devices", lane.proplet]} /></span>
      <span class={lane.waits ? "took warning" : "took"}>{status}</span>
      <span class="track" aria-hidden="true">
        {lane.bars.map(({ state, from: begin, to: end }) => (
          <i key={state} data-state={state} title={`${BAR_LABELS[state] ?? state}: ${formatDuration((end ?? to) - begin)}`} style={{ left: at(begin), right: `calc(100% - ${at(end ?? to)})` }} />
        ))}
        {kth !== null && <i class="kth" style={{ left: at(kth) }} />}
      </span>
      {verdict ? <small>{verdict} {failure && <TaskLink id={failure.task_id} />}</small> : evaluation && <small class="quiet">{evaluation}</small>}
    </li>
  );
}

/** @param {{ timeline: Timeline, isLive: boolean, failures: Failure[] }} props */
function Lanes({ timeline, isLive, failures }) {
  const [limit, setLimit] = useState(INITIAL_LANES);
  const time = useClock(isLive ? 500 : 0);
  const failureOf = (/** @type {Lane} */ lane) => failures.find(({ device }) => device === lane.proplet);
  const lanes = bySlowness(timeline).sort((a, b) => Number(!failureOf(a)) - Number(!failureOf(b)));
  const from = startTime(timeline);
  const ends = lanes.flatMap(({ bars }) => bars.map((bar) => bar.to ?? (isLive ? time : bar.from)));
  const to = Math.max(from + 0.1, timeline.to ?? time, ...ends);
  const { slowest } = stragglerSummary(timeline, failures);
  const { kth } = timeline;
  return (
    <>
      <ol class="lanes" aria-label="Devices, failed and slowest first">
        {lanes.slice(0, limit).map((lane) => <DeviceLane key={lane.proplet} lane={lane} failure={failureOf(lane)} from={from} to={to} kth={kth?.at ?? null} isSlowest={lane.proplet === slowest} />)}
      </ol>
      <ShowMore shown={limit} total={lanes.length} noun="device" onMore={() => setLimit(limit + 100)} />
      <p class="row text hint">
        {["waiting", "fetching", "training", ...(lanes.some(({ bars }) => bars.at(-1)?.state === "uploading") ? ["uploading"] : [])].map((phase) => <span key={phase}><i data-state={phase} /> {phase}</span>)}
        {kth && <span><i class="kth" /> {`quorum reached after ${formatDuration(kth.at - from)}`}</span>}
      </p>
    </>
  );
}

/** A round's outcome, or the coordinator's current phase. @param {{ round: Round }} props */
function Outcome({ round }) {
  const { state, message, reason, updates, participants, traffic, ended_at: ended, model_topic: topic } = round;
  if (state === "open") return null;
  if (state === "failed" && round.failure_summaries.length > 0) return <details class="row text" open={reason !== "quorum_unreachable"}><summary class="problem">The round failed</summary>{message}</details>;
  if (state === "failed") return <p class="row text problem">{`Failed: ${message ?? reason?.replaceAll("_", " ") ?? "reason unknown"}`}</p>;
  if (state !== "completed") return <p class="row text">{PHASES[state] ?? capitalize(state)}</p>;
  return (
    <>
      <p class="row text">
        {`${updates.toLocaleString("en")} of ${pluralize(participants ?? updates, "device")} ${topic ? "trained" : isLocalBaseline(round.round_id) ? "trained alone, starting from" : "evaluated"} `}
        <VersionLink topic={topic ?? round.model_uri} />
        {ended !== null && <>, <RelativeTime at={ended} /></>}
        {!!traffic && `. ${capitalize(trafficText(round))} transferred.`}
      </p>
      {message !== null && round.notices.length === 0 && <p class="row text">{capitalize(message)}</p>}
    </>
  );
}

/** @param {{ round: Round, timeline: Timeline, isBrief?: boolean }} props isBrief: its experiment already shows the notices */
export function RoundCard({ round, timeline, isBrief }) {
  const { headline, detail } = stragglerSummary(timeline, round.failure_summaries);
  return (
    <div class="card">
      <div class="row headline" data-testid="slowest"><div><h3>{headline}</h3><p class="quiet">{detail}</p></div></div>
      <Lanes key={round.round_id} timeline={timeline} failures={round.failure_summaries} isLive={timeline.to === null} />
      {round.reserve_told.map((line) => <p key={line} class="row text" data-testid="reserve">{capitalize(line)}.</p>)}
      <Outcome round={round} />
      {!isBrief && <NoticeList notices={round.notices} />}
    </div>
  );
}
