// Services: their desired and actual devices, their rollout and their logs, as the manager reports them.

import { useState } from "preact/hooks";

import { encodeId, submit } from "../api/client.js";
import { ofKind, useIsAdministrator, useIsOperator, useResource } from "../api/hooks.js";
import { ActionButton, Link, LoadingState, ProgressBar, Section, View, usePagination } from "../components.jsx";
import { capitalize, imageName, pluralize } from "../format.js";
import { usePrograms, useTask } from "../tasks/task-components.jsx";
import { LiveLog } from "./live-log.jsx";
import { ROLLOUT } from "./maintenance.jsx";

/** @import { Deployment, Task } from "../types.js" */

const PAGE_SIZE = 20;
const OTHER_COUNTS = /** @type {const} */ (["pending", "unhealthy", "offline", "failed", "stopped"]);
const ROLLOUT_LABELS = { updating: "Updating", completed: "Last update", rolled_back: "The last update was rolled back" };

/** @param {string} id */
const serviceName = (id) => (id === ROLLOUT ? "Roost release" : id);

/** @param {{ counts: Deployment }} props */
function DeviceCounts({ counts }) {
  const others = OTHER_COUNTS.filter((name) => counts[name] > 0).map((name) => `${counts[name].toLocaleString("en")} ${name}`);
  return <p>{`Running on ${counts.running.toLocaleString("en")} of ${pluralize(counts.desired, "device")}`}{others.length > 0 && <span class="warning">{` · ${others.join(" · ")}`}</span>}</p>;
}

/** @param {{ update: NonNullable<Task["update"]> }} props */
function Rollout({ update: { state, updated, devices, message } }) {
  const details = [state !== "rolled_back" && `${updated} of ${pluralize(devices, "device")} on the new version`, message].filter(Boolean);
  return (
    <>
      <p class={state === "rolled_back" ? "warning" : "quiet"}>{`${ROLLOUT_LABELS[state]}: ${details.join("; ")}`}</p>
      {state === "updating" && <ProgressBar value={updated} max={devices} label="Rollout" />}
    </>
  );
}

/** @param {{ service: Task }} props */
function ServiceActions({ service: { task_id: id, requested_by: owner, ended_at: ended } }) {
  const user = useResource("session").data?.user;
  if (!useIsAdministrator() && user !== owner) return null;
  const path = `tasks/${encodeId(id)}`;
  return (
    <div class="acts">
      {id !== ROLLOUT && <ActionButton label={`Restart ${id}`} confirmText={`${id} will restart on all its devices at the same time.`} action={() => submit(`${path}/restart`)}>Restart</ActionButton>}
      {ended === null && <ActionButton isDanger label={`Stop ${id}`} confirmText={id === ROLLOUT ? "Each device will keep the release that it runs now." : `${id} will stop on all its devices.`} action={() => submit(`${path}/cancel`)}>Stop</ActionButton>}
    </div>
  );
}

/** @param {{ service: Task, isStandalone?: boolean }} props isStandalone: the view's title already shows its name */
function ServiceRow({ service, isStandalone }) {
  const { task_id: id, image, state, message, deployment, update } = service;
  const labels = Object.entries(deployment?.selector ?? {}).map(([name, value]) => `${name}=${value}`).join(", ");
  return (
    <li class="row wraps">
      <div>
        {!isStandalone && <b><Link to={["services", id]}>{serviceName(id)}</Link></b>}
        {deployment ? <DeviceCounts counts={deployment} /> : <p>{capitalize(state)}</p>}
        <p class="quiet">{[`Runs ${imageName(image ?? "", usePrograms())}`, labels && `devices with ${labels}`, deployment?.frozen && "keeps the devices that it was launched on"].filter(Boolean).join(" · ")}</p>
        {message && <p class="quiet">{capitalize(message)}</p>}
        {update && <Rollout update={update} />}
      </div>
      <ServiceActions service={service} />
    </li>
  );
}

/** The list of running services, hidden if there are none. */
export function ServiceList() {
  const { resource: { data }, pages } = usePagination("services", {}, PAGE_SIZE, ofKind("task"));
  if (!data?.total) return null;
  return (
    <Section id="services" title="Services">
      <div class="card"><ul class="rows">{data.items.map((service) => <ServiceRow key={service.task_id} service={service} />)}</ul>{pages}</div>
    </Section>
  );
}

/** A service's devices, and the log of the selected one. @param {{ service: Task }} props */
function Members({ service }) {
  const { resource, pages } = usePagination("tasks", { group: service.task_id }, PAGE_SIZE, ofKind("task"));
  const [selected, select] = useState("");
  const mayReadLogs = useIsOperator();
  /** @type {Task[]} */
  const members = service.proplet ? [service] : resource.data?.items.toSorted((a, b) => a.task_id.localeCompare(b.task_id, "en", { numeric: true })) ?? [];
  const shown = members.find(({ task_id: id }) => id === selected) ?? members.find(({ state }) => state === "running");
  return (
    <div class="both">
      <Section id="members" title="Devices">
        <div class="card">
          <ul class="rows">
            {members.map(({ task_id: id, proplet, state, fault, message, service: program }) => (
              <li key={id} class="row">
                <div>
                  <Link to={["devices", proplet ?? ""]} />
                  <p class="quiet">{[capitalize(fault ?? state), program?.health, program?.restarts && pluralize(program.restarts, "restart"), message].filter(Boolean).join(" · ")}</p>
                </div>
                {mayReadLogs && <button type="button" class="small" aria-label={`Log of ${proplet}`} aria-pressed={id === shown?.task_id} onClick={() => select(id)}>Log</button>}
              </li>
            ))}
          </ul>
          {members.length === 0 && <p class="row text">No devices yet.</p>}
          {pages}
        </div>
      </Section>
      {mayReadLogs && shown && <Section id="log" title={`Live log of ${shown.proplet}`}><LiveLog key={shown.task_id} id={shown.task_id} /></Section>}
    </div>
  );
}

/** @param {{ id: string }} props */
export function ServiceView({ id }) {
  const resource = useTask(id);
  return (
    <View title={serviceName(id)} parent={["Tasks", "#/tasks"]}>
      {resource.data === null ? <LoadingState resource={resource} /> : (
        <>
          <ul class="card" id="service"><ServiceRow service={resource.data} isStandalone /></ul>
          <Members service={resource.data} />
        </>
      )}
    </View>
  );
}
