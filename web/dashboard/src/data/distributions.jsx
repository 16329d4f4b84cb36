// Bar charts of categories, and histograms of numeric columns.

import { ScrollTable, TableHead } from "../components.jsx";
import { AnalysisError, Notes, useAnalysis } from "./analysis.jsx";
import { binLabel, cohortText, countText, formatValue, layOutBins } from "./statistics.js";

/** @import { Bin, CategoryCount, Cohort, Histogram, NumericSummary } from "../types.js" */

/** @param {{ rows: CategoryCount[] }} props */
export const CategoryBars = ({ rows }) => (
  <ul class="categories">
    {rows.map((row) => (
      <li key={row.level}>
        <span>{row.level}</span>
        <span class={row.count === null ? "warning" : "quiet"}>{countText(row)}</span>
        {row.percent !== null && <div class="track" aria-hidden="true"><i style={{ width: `${row.percent}%` }} /></div>}
      </li>
    ))}
  </ul>
);

/** @param {{ bins: Bin[], summary: NumericSummary }} props */
function HistogramChart({ bins, summary: { column, kind } }) {
  const { bars, edges, open } = layOutBins(bins);
  return (
    <>
      {bars.length > 0 && (
        <div class="histogram">
          <svg viewBox="0 0 100 100" preserveAspectRatio="none" role="img" aria-label={`Histogram of ${column}`}>
            {bars.map(({ bin, x, width, height }) => <rect key={x} x={x} y={100 - height} width={width} height={height} data-merged={bin.merged}><title>{`${binLabel(bin, kind)}: ${countText(bin)}`}</title></rect>)}
          </svg>
          <p class="quiet">{edges.map((edge) => <span key={edge}>{formatValue(edge, kind)}</span>)}</p>
        </div>
      )}
      {bars.some(({ bin }) => bin.merged) && <p class="quiet">Dashed frames are merged bins: only their totals are known.</p>}
      {open.length > 0 && <p class="quiet">{`Not drawn: ${open.map((bin) => `${countText(bin)} ${binLabel(bin, kind)}`).join("; ")}.`}</p>}
      <details class="more">
        <summary>Counts</summary>
        <ScrollTable label={`Bins of ${column}`}>
          <TableHead names={["Bin", "Rows"]} />
          <tbody>{bins.map((bin) => <tr key={bin.low}><th scope="row">{binLabel(bin, kind)}</th><td>{countText(bin)}</td></tr>)}</tbody>
        </ScrollTable>
      </details>
    </>
  );
}

/**
 * A numeric column's histogram, which is a separate query and so runs only on request.
 * @param {{ summary: NumericSummary, selection: object, cohort: Cohort }} props `cohort` is that of the description
 */
export function NumericDistribution({ summary, selection, cohort }) {
  const { isBusy, result, error, run } = useAnalysis("histogram");
  const { column, unit } = summary;
  /** @param {Histogram} histogram */
  const chart = ({ cohort: counted, tables: { bins }, notes }) => (
    <>
      {cohortText(counted) !== cohortText(cohort) && <p class="warning">{`The data has changed since the description. This histogram covers ${cohortText(counted)}.`}</p>}
      {bins.some((row) => "level" in row) ? <CategoryBars rows={/** @type {CategoryCount[]} */ (bins)} /> : <HistogramChart bins={/** @type {Bin[]} */ (bins)} summary={summary} />}
      <Notes notes={notes} />
    </>
  );
  return (
    <div class="card padded column" data-testid={`distribution-${column}`}>
      <h3>{column}{unit && <small>{` ${unit}`}</small>}</h3>
      <AnalysisError error={error} />
      {result ? chart(result) : (
        <button type="button" class="small" disabled={isBusy} data-testid={`histogram-${column}`} onClick={() => run({ ...selection, column })}>
          {isBusy ? "Waiting for the devices…" : "Show histogram"}<span class="unseen">{`: ${column}`}</span>
        </button>
      )}
    </div>
  );
}
