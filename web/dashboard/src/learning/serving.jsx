// A model's version in production, and the version that each device serves.

import { encodeId } from "../api/client.js";
import { ofKind } from "../api/hooks.js";
import { Link, ScrollTable, Section, TableHead, usePagination } from "../components.jsx";

/** @import { Model, ServingDevice, ServingPage } from "../types.js" */

const COUNTS = /** @type {const} */ (["answers", "errors", "outside_schema"]);

/** @param {{ item: ServingDevice, model: Model, isOffline: boolean }} props */
function DeviceRow({ item, model, isOffline }) {
  const notes = [isOffline && "offline", !item.is_started && "not started yet", item.version !== model.production && "not the production version", item.message];
  return (
    <tr>
      <th scope="row"><Link to={["devices", item.device]} /></th>
      <td>{item.version === null ? "Unknown" : `Version ${item.version}`} <span class="warning">{notes.filter(Boolean).join(" · ")}</span></td>
      {COUNTS.map((name) => <td key={name}>{item[name]?.toLocaleString("en") ?? "–"}</td>)}
      <td>{item.why}</td>
    </tr>
  );
}

/** @param {{ model: Model }} props */
export function Serving({ model }) {
  const { resource: { data }, pages } = usePagination(`models/${encodeId(model.name)}/serving`, {}, 20, ofKind("task", "model", "proplet"));
  if (!data) return null;
  const { why, items, services, offline } = /** @type {ServingPage} */ (data);
  return (
    <Section id="serving" title="In production" aside={services.map((id) => <Link key={id} to={["services", id]} />)}>
      <div class="card">
        <p class="row text">{`Version ${model.production} · ${why}`}</p>
        {items.length > 0 && (
          <ScrollTable label="Serving devices">
            <TableHead names={["Device", "Serves", "Answers", "Errors", "Outside the schema", "Why promoted"]} />
            <tbody>{items.map((item) => <DeviceRow key={item.task_id} item={item} model={model} isOffline={offline.includes(item.device)} />)}</tbody>
          </ScrollTable>
        )}
        {pages}
        <p class="row text quiet">{items.length > 0 ? "Counts restart with the service, and appear only if the device's owner allows reports." : "No device serves this model."}</p>
      </div>
    </Section>
  );
}
