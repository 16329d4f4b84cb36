// The round list, the round view and the latest round.

import { useEffect, useMemo, useRef, useState } from "preact/hooks";

import { encodeId } from "../api/client.js";
import { ofKind, useClock, useResource } from "../api/hooks.js";
import { EmptyState, Link, LoadingState, RelativeTime, ScrollTable, Section, TableHead, VersionLink, View, usePagination } from "../components.jsx";
import { Select } from "../fields.jsx";
import { capitalize, formatDuration, roundName, trafficText } from "../format.js";
import { routeUrl, updateQuery } from "../route.js";
import { RoundCard } from "./timeline.jsx";

/** @import { Change, Page, Resource, Round, Timeline } from "../types.js" */
/** @typedef {{ timeline: Timeline, round: Round }} LoadedRound */

const PAGE_SIZE = 25;
const LIVE_AFTER_S = 3;
const HOLD_MS = 4000;
const ENDED = new Set(["completed", "failed"]);

/**
 * Return the round to show by default: the last one that finished, or the running one if it is
 * taking a while.
 * @param {Round[]} rounds @param {number} time
 */
const defaultRoundId = (rounds, time) => (rounds.find(({ state, started_at: startedAt }) => ENDED.has(state) || time - (startedAt ?? time) > LIVE_AFTER_S) ?? rounds[0])?.round_id ?? null;

/**
 * Keep each round on screen long enough to be read, since some last less than a second.
 * @param {LoadedRound | null} loaded
 */
function useHeld(loaded) {
  const [shown, setShown] = useState(loaded);
  const since = useRef(0);
  useEffect(() => {
    if (loaded === null || loaded.round.round_id === shown?.round.round_id) return setShown(loaded ?? shown);
    const timer = setTimeout(() => {
      since.current = Date.now();
      setShown(loaded);
    }, Math.max(0, since.current + HOLD_MS - Date.now()));
    return () => clearTimeout(timer);
  }, [loaded]);
  return shown;
}

/** Load a round and its timeline. `shown` is null until both have loaded. @param {string | null} id */
function useRound(id) {
  const isRelevant = (/** @type {Change} */ change) => change.id === id || change.id.startsWith(`${id}:`) || (change.kind === "proplet" && lanes.data?.to === null);
  const path = id && `rounds/${encodeId(id)}`;
  /** @type {Resource<Timeline>} */
  const lanes = useResource(path && `${path}/timeline`, isRelevant);
  /** @type {Resource<Round>} */
  const resource = useResource(path, isRelevant);
  const isConsistent = lanes.path === `${resource.path}/timeline`;
  return { resource, shown: useMemo(() => (isConsistent && resource.data && lanes.data ? { timeline: lanes.data, round: resource.data } : null), [isConsistent, resource.data, lanes.data]) };
}

/** The latest round, overall or of one experiment. @param {{ experiment?: string }} props */
export function LastRound({ experiment = "" }) {
  const filter = experiment && `experiment=${encodeId(experiment)}`;
  /** @type {Resource<Page<Round>>} */
  const { data: page } = useResource(`rounds?limit=3&${filter}`, ofKind("round"));
  const trained = page?.items.filter(({ measure_on: isEvaluation }) => !isEvaluation) ?? [];
  const { resource, shown: loaded } = useRound(defaultRoundId(trained.length > 0 ? trained : page?.items ?? [], useClock(2000)));
  const shown = useHeld(loaded);
  return (
    <Section id="round" title={shown ? capitalize(roundName(shown.round.round_id)) : "Last round"} aside={<a href={`#/rounds?${filter}`}>All rounds</a>}>
      {shown ? <RoundCard {...shown} isBrief={!!experiment} /> : page?.total === 0 ? <EmptyState>No rounds to show.</EmptyState> : <LoadingState resource={resource} />}
    </Section>
  );
}

/** @param {{ id: string }} props */
export function RoundView({ id }) {
  const { resource, shown } = useRound(id);
  const experiment = shown?.round.experiment_id;
  const baseModel = shown?.round.model_uri && <span class="quiet">Base model: <VersionLink topic={shown.round.model_uri} /></span>;
  return (
    <View title={capitalize(roundName(id))} parent={experiment ? [experiment, routeUrl("experiments", experiment)] : ["Rounds", "#/rounds"]}>
      <Section id="round" title="Device timeline" aside={baseModel}>{shown ? <RoundCard {...shown} /> : <LoadingState resource={resource} />}</Section>
    </View>
  );
}

/** @param {{ query: URLSearchParams }} props */
export function RoundsView({ query }) {
  const [experiment, proplet, status, q] = ["experiment", "device", "status", "q"].map((name) => query.get(name) ?? "");
  const { resource, pages } = usePagination("rounds", { experiment, proplet, status, q }, PAGE_SIZE, ofKind("round"));
  /** @type {Round[]} */
  const rounds = resource.data?.items ?? [];
  return (
    <View title={experiment || proplet ? `Rounds of ${experiment || proplet}` : "Rounds"} parent={experiment ? [experiment, routeUrl("experiments", experiment)] : ["Experiments", "#/experiments"]}>
      <div class="card" id="rounds">
        <div class="row filters">
          <input type="search" name="round" placeholder="Round or experiment" aria-label="Find a round by its number or experiment" value={q} onInput={({ currentTarget }) => updateQuery({ q: currentTarget.value })} />
          <Select isLabelHidden label="Filter by status" name="status" value={status} options={[["", "All"], ["failed", "Failed"]]} onChange={(value) => updateQuery({ status: value })} />
        </div>
        {resource.data?.total === 0 ? <p class="row text">No rounds match.</p> : (
          <ScrollTable label="Rounds">
            <TableHead names={["Round", "Model", "Devices", "Time", "Traffic", "Ended"]} />
            <tbody>
              {rounds.map(({ round_id: id, state, model_topic: topic, updates, participants, duration_s: time, masked_updates: masked, ended_at: ended, ...rest }) => (
                <tr key={id} data-state={state}>
                  <th scope="row"><Link to={["rounds", id]}>{capitalize(roundName(id))}</Link></th>
                  <td>{topic ? <VersionLink topic={topic} /> : "–"}</td>
                  <td>{`${updates + masked} of ${participants ?? updates}`}</td>
                  <td>{time === null ? "–" : formatDuration(time)}</td>
                  <td>{trafficText(rest) || "–"}</td>
                  <td>{ended === null ? "running" : <>{state === "failed" && "failed "}<RelativeTime at={ended} /></>}</td>
                </tr>
              ))}
            </tbody>
          </ScrollTable>
        )}
        {pages}
      </div>
    </View>
  );
}
