// A model's version in production, and the version that each device serves.

import { encodeId, submit } from "../api/client.js";
import { ofKind, useResource } from "../api/hooks.js";
import { ActionButton, Link, Section, usePagination } from "../components.jsx";
import { pluralize } from "../format.js";

/** @import { Model, Resource, ServingDevice, ServingPage } from "../types.js" */

/** @param {{ item: ServingDevice, model: Model }} props */
function DeviceRow({ item, model }) {
  const notes = [item.fault && `not serving: ${item.fault}`, !item.is_online && "offline", item.next_version !== null && `switching to version ${item.next_version}`, item.version !== model.production && "not the production version", item.rollback && `rolled back: ${item.rollback}`, item.message];
  return (
    <li class="row wraps">
      <div>
        <b><Link to={["devices", item.device]} /></b>
        <p>{item.version === null ? "Unknown version" : `Version ${item.version}`} <span class="warning">{notes.filter(Boolean).join(" · ")}</span></p>
        {item.version !== model.production && <p class="quiet">{item.why}</p>}
        {item.answers !== null && <p class="quiet">{`${pluralize(item.answers, "answer")} · ${pluralize(item.errors ?? 0, "error")} · ${pluralize(item.outside_schema ?? 0, "input")} outside the schema`}</p>}
      </div>
    </li>
  );
}

/** @param {{ model: Model }} props */
export function Serving({ model }) {
  const { resource: { data }, pages } = usePagination(`models/${encodeId(model.name)}/serving`, {}, 20, ofKind("task", "model", "proplet"));
  if (!data) return null;
  const { why, items, services } = /** @type {ServingPage} */ (data);
  return (
    <Section id="serving" title="In production" aside={services.map((id) => <Link key={id} to={["services", id]} />)}>
      <div class="card">
        <p class="row text">{`Version ${model.production} · ${why}`}</p>
        <ul class="rows">{items.map((item) => <DeviceRow key={item.task_id} item={item} model={model} />)}</ul>
        {pages}
        <p class="row text quiet">{items.length > 0 ? "Counts restart with the service, and appear only if the device's owner allows reports." : "No device serves this model."}</p>
      </div>
    </Section>
  );
}

/** @param {{ model: Model, version: number }} props */
export function PromoteButton({ model: { name, production }, version }) {
  /** @type {Resource<ServingPage>} */
  const { data } = useResource(`models/${encodeId(name)}/serving?limit=1`, ofKind("task"));
  if (!data) return null;
  const replaced = production === null ? "" : `, instead of version ${production}`;
  const change = production === null ? "start with it" : `switch to it on ${pluralize(data.total, "device")}`;
  const effect = data.services.length === 0 ? "No service serves this model yet." : `${data.services.join(", ")} will ${change}.`;
  return <ActionButton confirmText={`Version ${version} of ${name} will be in production${replaced}. ${effect}`} action={() => submit(`models/${encodeId(name)}/promote`, { version })}>Promote to production</ActionButton>;
}
