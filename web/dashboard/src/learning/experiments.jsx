// The experiment list: results, and the settings that differ.

import { useState } from "preact/hooks";

import { ofKind, useResource } from "../api/hooks.js";
import { EmptyState, Link, LoadingState, RelativeTime, ScrollTable, ShowMore, View } from "../components.jsx";
import { toggled } from "../fields.jsx";
import { formatDuration, trafficText } from "../format.js";
import { routeUrl, updateQuery } from "../route.js";
import { MAX_SERIES } from "./chart.jsx";
import { bestKey, bestText, comparableGroups } from "./scores.js";
import { labeledSettings } from "./setting-labels.js";

/** @import { ComponentChildren } from "preact" */
/** @import { Experiment, Page, Resource } from "../types.js" */

const PAGE_SIZE = 50, MAX_LOADED = 1000, MAX_DIFFERENCES_SHOWN = 3;

/** Format the first few differing settings. @param {Experiment["differs"]} differs */
function differences(differs) {
  const entries = labeledSettings(differs).map(([name, value]) => `${name}: ${value}`);
  return (entries.length > MAX_DIFFERENCES_SHOWN + 1 ? [...entries.slice(0, MAX_DIFFERENCES_SHOWN), `and ${entries.length - MAX_DIFFERENCES_SHOWN} more`] : entries).join(" · ");
}

/**
 * Each column's heading, cell content and sort key. The default order is descending.
 * @type {[name: string, shown: (experiment: Experiment) => ComponentChildren, rank: (experiment: Experiment) => number | null][]}
 */
const COLUMNS = [
  ["Best", bestText, bestKey],
  ["Rounds", ({ rounds, rounds_completed: done }) => (done === rounds ? done.toLocaleString("en") : `${done.toLocaleString("en")} of ${rounds.toLocaleString("en")}`), (experiment) => experiment.rounds_completed],
  ["Time", ({ duration_s: time }) => time && formatDuration(time), (experiment) => experiment.duration_s],
  ["Traffic", trafficText, (experiment) => (experiment.traffic ?? 0) - (experiment.cached_traffic ?? 0)],
  ["Ended", ({ state, waiting, ended_at: ended }) => (ended === null ? (waiting ? "waiting" : state) : <>{state !== "completed" && `${state} `}<RelativeTime at={ended} /></>), (experiment) => experiment.ended_at ?? Number.MAX_VALUE],
];

/** Sort experiments. Scores are sorted within groups that can be compared. @param {Experiment[]} experiments @param {string} sort a column's name, prefixed with a minus for ascending order */
function sortedGroups(experiments, sort) {
  const rank = COLUMNS.find(([name]) => name === sort.replace("-", ""))?.[2];
  const sign = sort.startsWith("-") ? -1 : 1;
  const sortKey = (/** @type {Experiment} */ experiment) => sign * (rank?.(experiment) ?? -sign * Number.MAX_VALUE);
  const groups = rank === bestKey ? comparableGroups(experiments) : [experiments];
  return rank ? groups.map((group) => group.toSorted((a, b) => sortKey(b) - sortKey(a))) : groups;
}

/** @param {{ isRanked: boolean }} props */
const GroupSeparator = ({ isRanked }) => <tr><td class="quiet separator" colSpan={COLUMNS.length + 1}>{isRanked ? "Ranked separately: other devices, data or objective" : "Not ranked"}</td></tr>;

/**
 * @param {{ experiments: Experiment[], sort?: string, selected?: string[], onSelect?: (id: string) => void }} props
 *   without `onSelect`, the table is neither sortable nor selectable
 */
export function ExperimentTable({ experiments, sort = "", selected = [], onSelect }) {
  const head = (/** @type {string} */ name) => (
    <th key={name} scope="col" class="number" aria-sort={sort === name ? "descending" : sort === `-${name}` ? "ascending" : undefined}>
      {onSelect ? <button type="button" data-testid={`sort-${name}`} onClick={() => updateQuery({ sort: sort === name ? `-${name}` : name })}>{name}</button> : name}
    </th>
  );
  return (
    <ScrollTable label="Experiments">
      <thead><tr><th scope="col">Experiment and differing settings</th>{COLUMNS.map(([name]) => head(name))}</tr></thead>
      <tbody>
        {sortedGroups(experiments, sort).flatMap((group, n) => [n > 0 && <GroupSeparator key={n} isRanked={bestKey(group[0]) !== null} />, ...group.map((experiment) => {
          const { experiment_id: id, differs } = experiment;
          return (
            <tr key={id} data-state={experiment.state}>
              <th scope="row">
                <div class="option">
                  {onSelect && <input type="checkbox" aria-label={`Compare ${id}`} data-testid={`tick-${id}`} checked={selected.includes(id)} disabled={selected.length >= MAX_SERIES && !selected.includes(id)} onChange={() => onSelect(id)} />}
                  <div><Link to={["experiments", id]} /><small>{differences(differs)}</small></div>
                </div>
              </th>
              {COLUMNS.map(([name, shown]) => <td key={name} class="number">{shown(experiment) || "–"}</td>)}
            </tr>
          );
        })])}
      </tbody>
    </ScrollTable>
  );
}

/** @param {{ query: URLSearchParams }} props */
export function ExperimentsView({ query }) {
  const [size, setSize] = useState(PAGE_SIZE);
  const [selected, setSelected] = useState(/** @type {string[]} */ ([]));
  const sort = query.get("sort") ?? "";
  // Sorting needs all experiments, not just the newest page.
  /** @type {Resource<Page<Experiment>>} */
  const resource = useResource(`experiments?limit=${sort ? MAX_LOADED : size}`, ofKind("experiment", "model"));
  const { items = [], total = 0 } = resource.data ?? {};
  const compare = selected.length > 1 ? <a class="small go" data-testid="compare" href={routeUrl("compare", ...selected)}>{`Compare these ${selected.length}`}</a> : total > 1 && <p class="quiet">Select two or more to compare them.</p>;
  return (
    <View title="Experiments" aside={<>{compare}<a class="small" href="#/rounds">All rounds</a></>}>
      {resource.data === null && <LoadingState resource={resource} />}
      {resource.data && total === 0 && <EmptyState>No experiments yet. An experiment trains a model over several federated rounds. <a href="#/begin">Start with the digits demo or your own data.</a></EmptyState>}
      {total > 0 && (
        <div class="card" id="experiments">
          <ExperimentTable experiments={sortedGroups(items, sort).flat().slice(0, size)} sort={sort} selected={selected} onSelect={(id) => setSelected(toggled(selected, id))} />
          <ShowMore shown={size} total={Math.min(MAX_LOADED, total)} noun="experiment" onMore={() => setSize(Math.min(MAX_LOADED, size * 4))} />
        </div>
      )}
    </View>
  );
}
