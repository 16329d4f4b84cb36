// Getting started: train a first model on the digits demo or on an uploaded table.

import { useState } from "preact/hooks";

import { ofKind, useAction, useResource } from "../api/hooks.js";
import { Command, EmptyState, ErrorMessage, LoadingState } from "../components.jsx";
import { DropZone } from "../fields.jsx";
import { pluralize } from "../format.js";
import { lazy } from "../lazy.jsx";
import { launchExperiment } from "./launch.js";

/** @import { Datasets, Resource } from "../types.js" */

const TableImport = lazy(async () => (await import("./table-import.jsx")).TableImport);

export function GetStarted() {
  /** @type {Resource<Datasets>} */
  const resource = useResource("data", ofKind("proplet"));
  const { data: session } = useResource("session");
  const [file, setFile] = useState(/** @type {File | null} */ (null));
  const { isBusy, problem, run } = useAction();
  const { data } = resource;
  if (data === null || session === null) return <LoadingState resource={resource} />;
  if (!session.may_order) return <EmptyState>Your token is read-only. Creating a model requires the operator token.</EmptyState>;
  if (session.role === "analyst") return <EmptyState>Only administrators can import data in the dashboard. Ask one, or start an experiment on existing data.</EmptyState>;
  if (file) return <TableImport file={file} data={data} onClose={() => setFile(null)} />;
  const tryDigits = () => run(() => launchExperiment("samples/digits", {}, "digits"));
  return (
    <div class="both begin">
      <div class="card padded column">
        <h2>Try the demo</h2>
        {data.local.length > 0
          ? <p>{`The machine that runs Roost simulates ${pluralize(data.local.length, "device")} (“proplets”). Each gets a partition of a handwritten digits dataset, and together they train a classifier without sharing any samples.`}</p>
          : <p>The demo needs simulated devices on the machine that runs Roost, and there are none. Start some with <Command text="roost up --proplets 4" /></p>}
        <ErrorMessage text={problem} />
        <button type="button" class="main" disabled={isBusy || data.local.length === 0} data-testid="digits" onClick={tryDigits}>{isBusy ? "Partitioning the digits…" : "Train on handwritten digits"}</button>
      </div>
      <div class="card padded column">
        <h2>Use your own data</h2>
        <p>Upload a CSV file with one row per sample. Choose a target column, and the model is trained to predict it from the others.</p>
        <DropZone id="table-file" onFile={setFile}>Drop a file here, or choose one</DropZone>
      </div>
    </div>
  );
}
