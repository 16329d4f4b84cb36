// The device view: status, data egress and history.

import { useState } from "preact/hooks";

import { encodeId, serverNow } from "../api/client.js";
import { useOverview, useResource } from "../api/hooks.js";
import { EmptyState, KeyValueList, Link, LoadingState, ScrollTable, Section, ShowMore, TableHead, TextWithCode, View } from "../components.jsx";
import { capitalize, formatBytes, formatClockTime, formatDuration, pluralize, roundName } from "../format.js";
import { RunButton } from "../tasks/run-dialog.jsx";
import { DataEgressList } from "./data-egress.jsx";
import { labelText, labelsOf } from "./device-picker.jsx";
import { DeviceStatus } from "./devices.jsx";
import { LabelsButton } from "./labels.jsx";
import { DrainButton, UpdateButton } from "./maintenance.jsx";

/** @import { Change, DeviceHistory, Proplet, Resource } from "../types.js" */

const INITIAL_ROWS = 8;

/** A small bar chart of values over time. @param {{ values: number[], label: string }} props */
function BarChart({ values, label }) {
  const max = Math.max(...values) || 1;
  return (
    <svg class="bars" viewBox={`0 0 ${Math.max(30, values.length)} 1`} preserveAspectRatio="none" role="img" aria-label={label}>
      <path d={values.map((value, n) => `M${n} 1h.8V${1 - Math.max(0.03, value / max)}h-.8z`).join("")} />
    </svg>
  );
}

/** @param {{ device: Proplet, load: DeviceHistory["load"] }} props */
function StatusCard({ device, load: loads }) {
  const { waits, trouble, mounts, guarded, programs, load, cpus, arch, memory_free_mb: free, memory_mb: memory } = device;
  const limitations = Object.values(device.limitations ?? {});
  const highest = `peak ${Math.max(...loads.map(([, value]) => value)).toFixed(1)} in the last ${formatDuration(60 * loads.length)}`;
  return (
    <div class="card">
      <div class="row"><div><DeviceStatus device={device} />{waits && waits.reason !== "busy" && <p><TextWithCode text={waits.cure} /></p>}</div></div>
      <KeyValueList
        of={[
          ["Reported fault", trouble],
          ["Labels", labelsOf(device).length > 0 && <ul class="inline">{labelsOf(device).map((label) => <li key={label}><a href={`#/devices?label=${encodeId(label)}`}>{labelText(label)}</a></li>)}</ul>],
          ["Data", mounts.map((mount) => (guarded.includes(mount) ? `${mount} (approved programs only)` : mount)).join(", ") || "none"],
          ["Allowed commands", programs.map((name) => name.replace(/^([\da-f]{12})[\da-f]{52}$/, "project $1")).join(", ")],
          ["Roost release", device.release],
          ["Hardware", device.device_model],
          ["Operating system", device.os],
          ["Limitations", limitations.length > 0 && <ul>{limitations.map((text) => <li key={text}><TextWithCode text={text} /></li>)}</ul>],
          ["CPU", [cpus && pluralize(cpus, "core"), arch].filter(Boolean).join(", ")],
          ["Free memory", free !== null && `${formatBytes(free * 2 ** 20)}${memory ? ` of ${formatBytes(memory * 2 ** 20)}` : ""}`],
          ["Load average", load !== null && <>{load.toFixed(1)}{loads.length > 2 && <>{`, ${highest}`}<BarChart values={loads.map(([, value]) => value)} label={`Load, ${highest}`} /></>}</>],
        ]}
      />
    </div>
  );
}

/** @param {{ history: DeviceHistory }} props */
function RoundHistory({ history: { summary, rounds } }) {
  const [limit, setLimit] = useState(INITIAL_ROWS);
  if (rounds.length === 0) return <EmptyState>{summary}</EmptyState>;
  return (
    <div class="card">
      <div class="row"><div><p>{summary}</p>{rounds.length > 2 && <><BarChart values={rounds.toReversed().map(({ took_s: took }) => took ?? 0)} label="Duration of each round" /><small>Duration of each round, newest on the right</small></>}</div></div>
      <ScrollTable label="Rounds">
        <TableHead names={["Round", "Outcome", "Time", "Sent"]} />
        <tbody>
          {rounds.slice(0, limit).map(({ round_id: id, text, counted, took_s: took, sent }) => (
            <tr key={id}><th scope="row"><Link to={["rounds", id]}>{capitalize(roundName(id))}</Link></th><td class={counted ? "" : "warning"}>{capitalize(text)}</td><td>{took === null ? "–" : formatDuration(took)}</td><td>{sent ? formatBytes(sent) : "–"}</td></tr>
          ))}
        </tbody>
      </ScrollTable>
      <ShowMore shown={limit} total={rounds.length} noun="round" onMore={() => setLimit(rounds.length)} />
    </div>
  );
}

/** @param {{ name: string }} props */
export function DeviceView({ name }) {
  const isRelevant = (/** @type {Change} */ { kind, id }) => kind === "round" || (kind === "proplet" && id === name);
  /** @type {Resource<Proplet>} */
  const resource = useResource(`proplets/${encodeId(name)}`, isRelevant);
  /** @type {Resource<DeviceHistory>} */
  const { data: history } = useResource(`proplets/${encodeId(name)}/history`, isRelevant);
  const { data: device } = resource;
  const waiting = useOverview().data?.running.flatMap((item) => ("waiting" in item && Object.hasOwn(item.waiting?.devices ?? {}, name) ? item : [])) ?? [];
  return (
    <View title={name} parent={["Devices", "#/devices"]} aside={device && <><a class="small" href={`#/tasks?device=${encodeId(name)}`}>View tasks</a><RunButton device={name} /><LabelsButton device={device} /><DrainButton device={device} /><UpdateButton device={device} /></>}>
      {device === null || history === null ? <LoadingState resource={resource} /> : (
        <div class="both">
          <div>
            <Section id="state" title="Status"><StatusCard device={device} load={history.load} /></Section>
            <Section id="leaves" title="Data that leaves this device"><div class="card padded"><DataEgressList of={history.leaves} /></div></Section>
          </div>
          <div>
            {waiting.length > 0 && (
              <Section id="waiting" title="Experiments waiting for this device">
                <ul class="card rows">{waiting.map(({ experiment_id: id, verdict }) => <li key={id} class="row"><Link to={["experiments", id]} /><small>{verdict?.headline}</small></li>)}</ul>
              </Section>
            )}
            <Section id="rounds" title="Rounds" aside={history.rounds.length > 0 && <a href={`#/rounds?device=${encodeId(name)}`}>View all</a>}><RoundHistory history={history} /></Section>
            {history.events.length > 0 && (
              <Section id="events" title="Status history">
                <ul class="card rows">{history.events.slice(0, INITIAL_ROWS).map(({ at, text }) => <li key={at + text} class="row">{capitalize(text)}<small>{formatClockTime(at, serverNow())}</small></li>)}</ul>
              </Section>
            )}
          </div>
        </div>
      )}
    </View>
  );
}
