// Experiments in a table: what was set differently, and what came of it.

import { useState } from "preact/hooks";

import { toggled } from "../fields.jsx";
import { of, useData } from "../live/use.js";
import { Ago, Empty, Link, More, Table, Unread, View } from "../parts.jsx";
import { address, narrow } from "../route.js";
import { bytes, lasting, qualityText } from "../words.js";

/** @import { ComponentChildren } from "preact" */
/** @import { Experiment, Listed, Read } from "../types.js" */

const SIZE = 50, MOST = 1000, NAMED = 3;
/** So many curves have colours of their own. */
export const COMPARED = 6;

/** The first few. @param {Experiment["differs"]} differs */
function differences(differs) {
  const said = Object.entries(differs).map(([name, value]) => `${name}: ${value}`);
  return (said.length > NAMED + 1 ? [...said.slice(0, NAMED), `and ${said.length - NAMED} more`] : said).join(" · ");
}

/** @param {Experiment} experiment */
export const bestText = ({ best_accuracy: accuracy, best_loss: loss }) => qualityText({ accuracy, loss });

/**
 * Each column: what it shows, and by what it sorts, the greatest first.
 * @type {[name: string, shown: (each: Experiment) => ComponentChildren, rank: (each: Experiment) => number | null][]}
 */
const COLUMNS = [
  // A loss ranks below every accuracy.
  ["Best", bestText, ({ best_accuracy: accuracy, best_loss: loss }) => accuracy ?? (loss === null ? null : -1 - loss)],
  ["Rounds", ({ rounds, rounds_completed: done }) => (done === rounds ? done.toLocaleString("en") : `${done.toLocaleString("en")} of ${rounds.toLocaleString("en")}`), (each) => each.rounds_completed],
  ["Time", ({ duration_s: time }) => time && lasting(time), (each) => each.duration_s],
  ["Traffic", ({ traffic }) => traffic && bytes(traffic), (each) => each.traffic],
  ["Ended", ({ state, ended_at: ended }) => (ended === null ? state : <>{state !== "completed" && `${state} `}<Ago at={ended} /></>), (each) => each.ended_at ?? Number.MAX_VALUE],
];

/** @param {Experiment[]} experiments @param {string} sort a column's name; with a minus: the least first */
function sorted(experiments, sort) {
  const rank = COLUMNS.find(([name]) => name === sort.replace("-", ""))?.[2];
  const sign = sort.startsWith("-") ? -1 : 1;
  const at = (/** @type {Experiment} */ each) => sign * (rank?.(each) ?? -sign * Number.MAX_VALUE);
  return rank ? experiments.toSorted((a, b) => at(b) - at(a)) : experiments;
}

/**
 * @param {{ experiments: Experiment[], sort?: string, ticked?: string[], onTick?: (id: string) => void }} props
 *   without `onTick` it only shows
 */
export function ExperimentTable({ experiments, sort = "", ticked = [], onTick }) {
  const head = (/** @type {string} */ name) => (
    <th key={name} scope="col" class="number" aria-sort={sort === name ? "descending" : sort === `-${name}` ? "ascending" : undefined}>
      {onTick ? <button type="button" data-testid={`sort-${name}`} onClick={() => narrow({ sort: sort === name ? `-${name}` : name })}>{name}</button> : name}
    </th>
  );
  return (
    <Table label="Experiments">
      <thead><tr><th scope="col">Experiment, and what was set differently</th>{COLUMNS.map(([name]) => head(name))}</tr></thead>
      <tbody>
        {sorted(experiments, sort).map((each) => {
          const { experiment_id: id, differs } = each;
          return (
            <tr key={id} data-state={each.state}>
              <th scope="row">
                <div class="option">
                  {onTick && <input type="checkbox" aria-label={`Compare ${id}`} data-testid={`tick-${id}`} checked={ticked.includes(id)} disabled={ticked.length >= COMPARED && !ticked.includes(id)} onChange={() => onTick(id)} />}
                  <div><Link to={["experiments", id]} /><small>{differences(differs)}</small></div>
                </div>
              </th>
              {COLUMNS.map(([name, shown]) => <td key={name} class="number">{shown(each) || "–"}</td>)}
            </tr>
          );
        })}
      </tbody>
    </Table>
  );
}

/** @param {{ query: URLSearchParams }} props */
export function Experiments({ query }) {
  const [size, setSize] = useState(SIZE);
  const [ticked, setTicked] = useState(/** @type {string[]} */ ([]));
  const sort = query.get("sort") ?? "";
  // The best of all is not the best of the newest.
  /** @type {Read<Listed<Experiment>>} */
  const read = useData(`experiments?limit=${sort ? MOST : size}`, of("experiment", "model"));
  const { items = [], total = 0 } = read.data ?? {};
  const compare = ticked.length > 1 ? <a class="small go" data-testid="compare" href={address("compare", ...ticked)}>{`Compare these ${ticked.length}`}</a> : total > 1 && <p class="quiet">Tick two to see them side by side.</p>;
  return (
    <View title="Experiments" aside={<>{compare}<a class="small" href="#/rounds">All rounds</a></>}>
      {read.data === null && <Unread read={read} />}
      {read.data && total === 0 && <Empty>No experiment yet. In one, devices improve a model together, round after round. <a href="#/begin">Begin with digits or a table of your own.</a></Empty>}
      {total > 0 && (
        <div class="card" id="experiments">
          <ExperimentTable experiments={sorted(items, sort).slice(0, size)} sort={sort} ticked={ticked} onTick={(id) => setTicked(toggled(ticked, id))} />
          <More shown={size} total={Math.min(MOST, total)} thing="experiment" onMore={() => setSize(Math.min(MOST, size * 4))} />
        </div>
      )}
    </View>
  );
}
