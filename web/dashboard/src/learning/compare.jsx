// The comparison view: the curves, results and settings of several experiments.

import { useState } from "preact/hooks";

import { ErrorMessage, Link, LoadingState, ScrollTable, Section, View } from "../components.jsx";
import { Select } from "../fields.jsx";
import { formatMetric, metricsText, pluralize } from "../format.js";
import { defaultMetric, insignificantSampleCount, metricNames, objectiveMetric } from "./axes.js";
import { Chart, MAX_SERIES } from "./chart.jsx";
import { useResults } from "./device-results.jsx";
import { resourceUsage, useCurve } from "./experiment-card.jsx";
import { useExperiment } from "./experiment.jsx";
import { bestText, curveOf, populationKey } from "./scores.js";
import { labeledSettings } from "./setting-labels.js";

/** @import { Experiment } from "../types.js" */

/** @param {Experiment} experiment @param {string[]} names the metrics to list @returns {Record<string, string | false>} */
function results(experiment, names) {
  const { result, metrics, far } = experiment;
  const [version, scores] = result?.best ? ["best", result.best.metrics] : ["last", metrics];
  return {
    Best: bestText(experiment),
    Last: metricsText(metrics, objectiveMetric(result?.objective)),
    ...Object.fromEntries(names.map((name) => [`${name} (${version} version)`, Object.hasOwn(scores, name) && formatMetric(scores[name], name)])),
    Rounds: far,
    ...Object.fromEntries(resourceUsage(experiment)),
  };
}

/** The experiments' curves, in total or on one device. @param {{ series: import("./chart.jsx").Series[] }} props */
function Curves({ series }) {
  const [device, setDevice] = useState("");
  const tables = series.map(({ id }) => useResults(id, { device }));
  const devices = [...new Set(tables.flatMap(({ data }) => data?.devices ?? []))];
  const onDevice = series.map(({ id, curve }, n) => ({ id, curve: curveOf(tables[n].data?.rows.filter((row) => row.device === device && row.version !== null) ?? [], curve.objective) }));
  const picker = devices.length > 0 && <Select isLabelHidden label="Device" name="device" value={device} options={["", ...devices].map((name) => [name, name || "Mean over devices, or pooled"])} onChange={setDevice} />;
  return (
    <Section id="curves" title="Learning curves" aside={picker}>
      <div class="card padded"><Chart series={device ? onDevice : series} /><ErrorMessage text={tables.find(({ problem, status }) => problem && status !== 0)?.problem ?? ""} /></div>
    </Section>
  );
}

/** A table with a column per experiment and a row per label. @param {{ label: string, ids: string[], values: Record<string, string | false>[], markDifferences?: boolean }} props */
function ComparisonTable({ label, ids, values, markDifferences }) {
  const names = [...new Set(values.flatMap(Object.keys))].filter((name) => values.some((column) => column[name]));
  const differs = (/** @type {string} */ name) => !!markDifferences && values.some((column) => column[name] !== values[0][name]);
  return (
    <div class="card beside">
      <ScrollTable label={label}>
        <thead><tr><td />{ids.map((id, color) => <th key={id} scope="col"><i data-color={color} /> <Link to={["experiments", id]} /></th>)}</tr></thead>
        <tbody>
          {[...names.filter(differs), ...names.filter((name) => !differs(name))].map((name) => (
            <tr key={name} class={differs(name) ? "differs" : ""}><th scope="row">{name}{differs(name) && <span class="tag">differs</span>}</th>{values.map((column, n) => <td key={n}>{column[name] || "–"}</td>)}</tr>
          ))}
        </tbody>
      </ScrollTable>
    </div>
  );
}

/** @param {{ ids: string[] }} props the view is remounted when the ids change, so hooks can be called per id */
export function CompareView({ ids: all }) {
  const ids = [...new Set(all)].slice(0, MAX_SERIES);
  const resources = ids.map(useExperiment), curves = ids.map(useCurve);
  const pending = resources.find(({ data }) => data === null);
  const experiments = resources.flatMap(({ data }) => data ?? []);
  const series = curves.flatMap(({ data: curve }, n) => (curve ? [{ id: ids[n], curve }] : []));
  const loaded = series.length === ids.length ? series.map(({ curve }) => curve) : [], names = metricNames(loaded);
  // Without a best version, only the request shows where an experiment was evaluated.
  const areRanked = experiments.every(({ result }) => result?.best);
  const populations = new Set(experiments.map((experiment) => populationKey(areRanked ? experiment : { ...experiment, result: null })));
  const samples = populations.size < 2 && defaultMetric(loaded) === "accuracy" ? insignificantSampleCount(loaded) : null;
  return (
    <View title={ids.join(" and ")} parent={["Experiments", "#/experiments"]}>
      {pending ? <LoadingState resource={pending} /> : (
        <>
          {populations.size > 1 && <p class="lead">They were evaluated on different devices or data, so their scores cannot be compared.</p>}
          {samples !== null && <p class="lead">{`No significant difference: they were evaluated on ${pluralize(samples, "sample")}, so the gap is within sampling error.`}</p>}
          {names.length > 0 && <Curves series={series} />}
          <div class="both">
            <Section id="results" title="Results"><ComparisonTable label="Results" ids={ids} values={experiments.map((experiment) => results(experiment, names))} /></Section>
            <Section id="settings" title="Settings"><ComparisonTable label="Settings" ids={ids} values={experiments.map(({ settings }) => Object.fromEntries(labeledSettings(settings)))} markDifferences /></Section>
          </div>
        </>
      )}
    </View>
  );
}
