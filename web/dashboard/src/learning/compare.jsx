// The comparison view: the curves, results and settings of several experiments.

import { Link, LoadingState, ScrollTable, Section, View } from "../components.jsx";
import { pluralize, qualityText } from "../format.js";
import { insignificantSampleCount } from "./axes.js";
import { Chart } from "./chart.jsx";
import { resourceUsage, useCurve } from "./experiment-card.jsx";
import { useExperiment } from "./experiment.jsx";
import { MAX_COMPARED, bestText } from "./experiments.jsx";
import { labeledSettings } from "./setting-labels.js";

/** @import { Experiment } from "../types.js" */

/** @param {Experiment} experiment @returns {Record<string, string | false>} */
const results = (experiment) => ({ Best: bestText(experiment), Last: qualityText(experiment), Rounds: experiment.far, ...Object.fromEntries(resourceUsage(experiment)) });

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
  const ids = [...new Set(all)].slice(0, MAX_COMPARED);
  const resources = ids.map(useExperiment), curves = ids.map(useCurve);
  const pending = resources.find(({ data }) => data === null);
  const experiments = resources.flatMap(({ data }) => data ?? []);
  const series = curves.flatMap(({ data: curve }, n) => (curve ? [{ id: ids[n], curve }] : []));
  const populations = new Set(experiments.flatMap(({ result }) => (result?.best ? JSON.stringify(result.best.population) : [])));
  const samples = populations.size < 2 && series.length === ids.length ? insignificantSampleCount(series.map(({ curve }) => curve)) : null;
  return (
    <View title={ids.join(" and ")} parent={["Experiments", "#/experiments"]}>
      {pending ? <LoadingState resource={pending} /> : (
        <>
          {populations.size > 1 && <p class="lead">They were evaluated on different devices or data, so their scores cannot be compared.</p>}
          {samples !== null && <p class="lead">{`No significant difference: they were evaluated on ${pluralize(samples, "sample")}, so the gap is within sampling error.`}</p>}
          {series.length === ids.length && <div class="card padded"><Chart series={series} /></div>}
          <div class="both">
            <Section id="results" title="Results"><ComparisonTable label="Results" ids={ids} values={experiments.map(results)} /></Section>
            <Section id="settings" title="Settings"><ComparisonTable label="Settings" ids={ids} values={experiments.map(({ settings }) => Object.fromEntries(labeledSettings(settings)))} markDifferences /></Section>
          </div>
        </>
      )}
    </View>
  );
}
