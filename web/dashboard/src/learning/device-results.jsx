// An experiment's metrics by device, and the comparison with training alone.

import { useState } from "preact/hooks";

import { encodeId } from "../api/client.js";
import { useResource } from "../api/hooks.js";
import { EmptyState, ErrorMessage, Link, ScrollTable, Section, ShowMore, TableHead } from "../components.jsx";
import { Select, toggled } from "../fields.jsx";
import { capitalize, formatMetric } from "../format.js";
import { SPLITS, metricNames } from "./axes.js";
import { Chart, MAX_SERIES } from "./chart.jsx";
import { useCurve } from "./experiment-card.jsx";
import { curveOf } from "./scores.js";

/** @import { Experiment, Resource, ResultRow, Results } from "../types.js" */

const INITIAL_ROWS = 10;

/** Load an experiment's table of results. @param {string} id @param {Record<string, string> | null} filters null loads nothing @returns {Resource<Results>} */
export const useResults = (id, filters) =>
  useResource(filters && `experiments/${encodeId(id)}/results?${new URLSearchParams(filters)}`, (change) => change.kind === "experiment" && change.id === id);

/** @param {{ results: Results, metric: string }} props */
function LocalBaselines({ results: { sites, rows, comparison, metric: ranked }, metric }) {
  const [picked, pick] = useState("");
  const device = picked || (sites.find(({ verdict, effect }) => (verdict ?? effect) === "worse") ?? sites[0])?.device;
  const curve = (/** @type {boolean} */ isAlone) => curveOf(rows.filter((row) => row.device === device && (row.version === null) === isAlone));
  const isRanked = metric === ranked;
  return (
    <div class="card">
      <div class="row"><div>{!isRanked && ranked && sites.length > 0 && <p class="quiet">{`By the objective, ${ranked}:`}</p>}{comparison.map((sentence) => <p key={sentence}>{sentence}</p>)}</div></div>
      {sites.length > 0 && (
        <div class="by-device">
          <div>
            <ScrollTable label={`${metric}, federated and alone`}>
              <TableHead names={["Device", "Federated", "Alone", ...(isRanked ? ["Federation", "Best alone"] : []), "Samples"]} />
              <tbody>
                {sites.map((site) => (
                  <tr key={site.device}>
                    <th scope="row"><label class="option"><input type="radio" name="baseline" checked={site.device === device} onChange={() => pick(site.device)} /> {site.device}</label></th>
                    <td>{formatMetric(site.federated[metric], metric)}</td>
                    <td>{formatMetric(site.alone[metric], metric)}</td>
                    {isRanked && <><td class={(site.verdict ?? site.effect) === "worse" ? "warning" : ""}>{site.verdict ?? site.effect ?? "–"}</td><td>{formatMetric(site.best_alone, metric)}</td></>}
                    <td>{site.samples?.toLocaleString("en") ?? "–"}</td>
                  </tr>
                ))}
              </tbody>
            </ScrollTable>
            <p class="row text"><small>Both models were scored on the device’s held-out samples, after the same number of rounds. A difference is unclear if sampling error could explain it.</small></p>
          </div>
          <Chart series={[{ id: `${device}, federated`, curve: curve(false) }, { id: `${device}, alone`, curve: curve(true) }]} />
        </div>
      )}
    </div>
  );
}

/** @param {{ results: Results, metric: string, bestRound: number | undefined }} props */
function DeviceScores({ results: { devices, rows, gap }, metric, bestRound }) {
  const [picked, pick] = useState(/** @type {string[] | null} */ (null));
  const [limit, setLimit] = useState(INITIAL_ROWS);
  const note = gap && `${capitalize(gap)}.`;
  if (devices.length === 0) return <EmptyState>{note ?? "Only means are recorded with secure aggregation, or with more than 100 devices in a round."}</EmptyState>;
  const plotted = picked ?? devices.slice(0, MAX_SERIES);
  const rowsOf = (/** @type {string} */ device) => rows.filter((row) => row.device === device && row.version !== null);
  const tableRow = (/** @type {string} */ device) => {
    const own = rowsOf(device);
    /** @type {ResultRow[]} */
    const scores = Object.keys(SPLITS).map((split) => own.filter((row) => row.split === split)).find(({ length }) => length > 0) ?? [];
    const last = scores.at(-1), isPlotted = plotted.includes(device);
    return (
      <tr key={device}>
        <th scope="row">
          <div class="option">
            <input type="checkbox" aria-label={`Plot ${device}`} checked={isPlotted} disabled={!isPlotted && plotted.length >= MAX_SERIES} onChange={() => pick(toggled(plotted, device))} />
            <Link to={["devices", device]} />
          </div>
        </th>
        {bestRound !== undefined && <td>{formatMetric(scores.find(({ round }) => round === bestRound)?.value, metric)}</td>}
        <td>{formatMetric(last?.value, metric)} {last && <small>{`v${last.version}`}</small>}</td>
        <td>{last ? `${last.samples?.toLocaleString("en") ?? ""} ${SPLITS[last.split].label}` : "–"}</td>
      </tr>
    );
  };
  return (
    <div class="card by-device">
      <div>
        <ScrollTable label={`${metric} by device`}>
          <TableHead names={["Device", ...(bestRound === undefined ? [] : ["Best version"]), "Latest", "Samples"]} />
          <tbody>{devices.slice(0, limit).map(tableRow)}</tbody>
        </ScrollTable>
        <ShowMore shown={limit} total={devices.length} noun="device" onMore={() => setLimit(limit + 100)} />
        {note && <p class="row text">{note}</p>}
      </div>
      <Chart series={plotted.map((id) => ({ id, curve: curveOf(rowsOf(id)) }))} />
    </div>
  );
}

/** @param {{ experiment: Experiment }} props */
export function DeviceResults({ experiment: { experiment_id: id, result, order } }) {
  const { data: curve } = useCurve(id);
  const names = metricNames(curve ? [curve] : []);
  const [picked, pick] = useState("");
  const wanted = picked || names[0];
  const { data: results, problem, status } = useResults(id, wanted ? { metric: wanted } : null);
  const error = <ErrorMessage text={status === 0 ? "" : problem} />;
  if (results === null) return error;
  const metric = results.rows[0]?.metric ?? wanted; // the previous metric's rows remain until the new ones have loaded
  const picker = (/** @type {string} */ name) => results.devices.length > 0 && <Select isLabelHidden label="Metric" name={name} value={wanted} options={names.map((option) => [option, option])} onChange={pick} />;
  return (
    <>
      {error}
      {(order?.local_baselines || results.sites.length > 0) && <Section id="baselines" title="Did federation help?" aside={picker("baseline-metric")}><LocalBaselines results={results} metric={metric} /></Section>}
      <Section id="by-device" title="Metrics by device" aside={picker("device-metric")}><DeviceScores results={results} metric={metric} bestRound={result?.best?.round} /></Section>
    </>
  );
}
