// The device list, with each device's status.

import { ofKind, useResource } from "../api/hooks.js";
import { ErrorMessage, Link, RelativeTime, View, usePagination, waitText } from "../components.jsx";
import { Select } from "../fields.jsx";
import { capitalize, pluralize } from "../format.js";
import { updateQuery } from "../route.js";
import { labelText, labelsOf } from "./device-picker.jsx";
import { InviteButton } from "./invite.jsx";
import { UpdateButton } from "./maintenance.jsx";

/** @import { ComponentChildren } from "preact" */
/** @import { Options } from "../fields.jsx" */
/** @import { Label, Page, Proplet, Resource } from "../types.js" */

const PAGE_SIZE = 24;

/** A device's current status, starting with the reason if it is blocked. @param {{ device: Proplet }} props */
export function DeviceStatus({ device }) {
  const { status, since, why, waits, running, battery, on_power: isCharging, last_trouble: lastFault, late = 0, recent_rounds: rounds = 20 } = device;
  const isBlocked = waits !== null && waits.reason !== "busy";
  const details = [running > 0 && `running ${pluralize(running, "task")}`, typeof battery === "number" && `battery ${Math.round(battery)}%${isCharging ? ", charging" : ""}`];
  return (
    <>
      <p>
        {isBlocked ? <span class="warning">{capitalize(waitText(waits).replace(/^(is|has been) /, ""))}</span> : <span class="quiet">{capitalize(status)}{status !== "online" && since !== null && <> for <RelativeTime at={since} isDuration /></>}</span>}
        <span class="quiet">{details.map((detail) => (detail ? ` · ${detail}` : "")).join("")}</span>
      </p>
      {status === "offline" && why && <p class="quiet">{capitalize(why)}</p>}
      {status === "offline" && lastFault && <p class="quiet">{`Last reported fault: ${lastFault}`}</p>}
      {late > 0 && <p class="warning">{`Late in ${late} of its last ${pluralize(rounds, "round")}`}</p>}
    </>
  );
}

/** @param {{ filters: Record<string, string>, size: number, children?: ComponentChildren }} props */
export function DeviceList({ filters, size, children }) {
  const { resource: { data, problem, status }, pages } = usePagination("proplets", filters, size, ofKind("proplet"));
  /** @type {Proplet[]} */
  const devices = data?.items ?? [];
  return (
    <div class="card">
      {children}
      <ul class="devices" data-testid="devices">
        {devices.map((device) => (
          <li key={device.proplet} class="device" data-status={device.status}>
            <b><Link to={["devices", device.proplet]} /></b>
            <DeviceStatus device={device} />
            <p class="quiet">{[...labelsOf(device).map(labelText), device.mounts.length > 0 ? `data: ${device.mounts.join(", ")}` : "no data", device.device_model, device.release && `Roost ${device.release}`].filter(Boolean).join(" · ")}</p>
          </li>
        ))}
      </ul>
      {data?.total === 0 && <p class="row text">{Object.values(filters).some(Boolean) ? "No devices match." : "No devices yet. Invite one to get started."}</p>}
      <ErrorMessage text={status === 0 ? "" : problem} />
      {pages}
    </div>
  );
}

/** Load the device labels as drop-down options. @param {string} prefix prepended to each option's text @returns {Options} */
export function useLabelOptions(prefix) {
  /** @type {Resource<Page<Label>>} */
  const { data } = useResource("labels");
  return (data?.items ?? []).map(({ label, proplets }) => [label, `${prefix}${labelText(label)} (${proplets.toLocaleString("en")})`]);
}

/** @param {{ query: URLSearchParams }} props */
export function DevicesView({ query }) {
  const [q, status, label] = ["q", "status", "label"].map((name) => query.get(name) ?? "");
  const labels = useLabelOptions("");
  return (
    <View title="Devices" aside={<><InviteButton /><UpdateButton /></>}>
      <div id="devices">
        <DeviceList filters={{ q, status, label }} size={PAGE_SIZE}>
          <div class="row filters">
            <input type="search" name="device" placeholder="Name or label" aria-label="Find devices by name or label" value={q} onInput={({ currentTarget }) => updateQuery({ q: currentTarget.value })} />
            {(labels.length > 0 || label) && <Select isLabelHidden label="Filter by label" name="label" value={label} options={[["", "Any label"], ...labels]} onChange={(value) => updateQuery({ label: value })} />}
            <Select isLabelHidden label="Filter by status" name="status" value={status} options={[["", "Any status"], ["online", "Online"], ["offline,asleep", "Offline or asleep"]]} onChange={(value) => updateQuery({ status: value })} />
          </div>
        </DeviceList>
      </div>
    </View>
  );
}
