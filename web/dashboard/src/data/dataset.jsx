// A dataset's view: its cohort, a summary of each column, and their distributions.

import { useState } from "preact/hooks";

import { ofKind, useResource } from "../api/hooks.js";
import { EmptyState, KeyValueList, LoadingState, ScrollTable, Section, TableHead, View } from "../components.jsx";
import { Checkbox, Field, toggled, useForm } from "../fields.jsx";
import { pluralize } from "../format.js";
import { AnalysisError, DeviceLinks, Notes, useAnalysis } from "./analysis.jsx";
import { CategoryBars, NumericDistribution } from "./distributions.jsx";
import { cohortText, formatLocation, formatSpread, formatValue, splitColumns } from "./statistics.js";

/** @import { Datasets, Description, NumericSummary, Resource } from "../types.js" */

const QUARTILES = /** @type {const} */ (["25%", "50%", "75%"]);

/** @param {{ rows: NumericSummary[] }} props */
function NumericTable({ rows }) {
  const quartiles = QUARTILES.filter((name) => name in rows[0]);
  /** @param {NumericSummary} row */
  const cells = (row) => [
    formatValue(row.count), formatValue(row.missing), formatLocation(row.mean, row), formatSpread(row.std, row.kind),
    ...quartiles.map((name) => formatLocation(row[name], row)), ...(quartiles.length > 0 ? [formatSpread(row.error, row.kind)] : []),
  ];
  const headings = ["Column", "Count", "Missing", "Mean", "Std. dev.", ...quartiles, ...(quartiles.length > 0 ? ["Error"] : [])];
  return (
    <ScrollTable label="Numeric columns">
      <TableHead names={headings} />
      <tbody>
        {rows.map((row) => (
          <tr key={row.column}>
            <th scope="row">{row.column}{row.unit && <small>{row.unit}</small>}</th>
            {row.withheld ? <td class="warning" colSpan={headings.length - 1}>Withheld (*)</td> : cells(row).map((text, n) => <td key={n}>{text}</td>)}
          </tr>
        ))}
      </tbody>
    </ScrollTable>
  );
}

/** @param {{ name: string, description: Description }} props */
function DescriptionSections({ name, description: { cohort, tables: { numeric, categories }, notes } }) {
  // Histograms name the description's devices, so that they fail rather than cover another cohort.
  const selection = { data: name, devices: cohort.devices, where: cohort.where.join(" and ") };
  const categorical = [...new Set(categories.map(({ column }) => column))];
  return (
    <>
      <Section id="cohort" title="Cohort">
        <div class="card">
          <KeyValueList of={[
            ["Size", cohortText(cohort)],
            ["Devices", <DeviceLinks names={cohort.devices} />],
            ["Not available, and not included", cohort.offline.length > 0 && <DeviceLinks names={cohort.offline} />],
            ["Filter", selection.where],
            ["Smallest published count", `${cohort.min_count} people`],
            ["Withheld or estimated", notes.length > 0 ? <div class="column"><Notes notes={notes} /></div> : "Nothing"],
          ]} />
        </div>
      </Section>
      {numeric.length > 0 && <Section id="numeric" title="Numeric columns"><div class="card own summary"><NumericTable rows={numeric} /></div></Section>}
      <Section id="distributions" title="Distributions">
        <div class="distributions">
          {numeric.filter(({ count }) => count).map((summary) => <NumericDistribution key={summary.column} summary={summary} selection={selection} cohort={cohort} />)}
          {categorical.map((column) => (
            <div key={column} class="card padded column" data-testid={`distribution-${column}`}>
              <h3>{column}</h3>
              <CategoryBars rows={categories.filter((row) => row.column === column)} />
            </div>
          ))}
        </div>
      </Section>
    </>
  );
}

/** @param {{ name: string, holders: string[] }} props `holders` are the devices that have the dataset */
function DescriptionForm({ name, holders }) {
  const { form, bind } = useForm({ where: "", columns: "" });
  const [excluded, setExcluded] = useState(/** @type {string[]} */ ([]));
  const { isBusy, result, error, run } = useAnalysis("describe");
  const included = holders.filter((device) => !excluded.includes(device));
  const describe = (/** @type {Event} */ event) => {
    event.preventDefault();
    run({ data: name, where: form.where, columns: splitColumns(form.columns), devices: included.length < holders.length ? included : [] });
  };
  return (
    <>
      <form class="card padded column" onSubmit={describe}>
        <p>The devices add up their statistics in secure sums, so the server sees only totals. Each device’s owner decides what is allowed, and every request is recorded.</p>
        <div class="fields">
          <Field label="Filter" placeholder="All rows" hint="For example: age >= 18 and sex == f" {...bind("where")} />
          <Field label="Columns" placeholder="All columns" hint="Names separated by commas" {...bind("columns")} />
        </div>
        <details class="more">
          <summary>{`Devices (${included.length.toLocaleString("en")} of ${holders.length.toLocaleString("en")})`}</summary>
          <div class="names">{holders.map((device) => <Checkbox key={device} id={`include-${device}`} checked={included.includes(device)} onChange={() => setExcluded(toggled(excluded, device))}>{device}</Checkbox>)}</div>
        </details>
        <AnalysisError error={error} />
        <button type="submit" class="main" disabled={isBusy || included.length === 0} data-testid="describe">{isBusy ? "Waiting for the devices…" : `Describe on ${pluralize(included.length, "device")}`}</button>
      </form>
      {result && <DescriptionSections name={name} description={result} />}
    </>
  );
}

/** @param {{ name: string }} props */
export function DatasetView({ name }) {
  /** @type {Resource<Datasets>} */
  const resource = useResource("data", ofKind("proplet"));
  const { data: session } = useResource("session");
  const content = () => {
    if (resource.data === null || session === null) return <LoadingState resource={resource} />;
    const holders = resource.data.items.find((item) => item.name === name)?.proplets;
    if (holders === undefined) return <EmptyState>No device has a dataset with this name.</EmptyState>;
    if (!session.may_order) return <EmptyState>{`This dataset is on ${pluralize(holders.length, "device")}. Your token is read-only; statistics require the analyst role.`}</EmptyState>;
    return <DescriptionForm name={name} holders={holders} />;
  };
  return <View title={name} parent={["Data", "#/data"]}>{content()}</View>;
}
