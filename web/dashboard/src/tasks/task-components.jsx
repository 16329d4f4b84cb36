// Task components and hooks shared by the task views, the schedule views and the run dialog.

import { useEffect, useState } from "preact/hooks";

import { encodeId, postForBlob, submit } from "../api/client.js";
import { ofKind, useAction, useIsOperator, useResource } from "../api/hooks.js";
import { ActionButton, ErrorMessage, KeyValueList, Link, LoadingState, RelativeTime, TextWithCode, usePagination, waitText } from "../components.jsx";
import { capitalize, formatDuration, imageName, placementText, pluralize, roundName, taskName } from "../format.js";

/** @import { Program, Resource, Task } from "../types.js" */

const PAGE_SIZE = 20;
const STATE_LABELS = /** @type {Record<string, string>} */ ({ queued: "Waiting", dispatched: "Starting", running: "Running", expired: "Timed out" });

/** Load the programs that can be run by name. @returns {Program[]} */
export const usePrograms = () => useResource("programs", ofKind("program")).data?.items ?? [];

/** A task's output, fetched from its device on demand. @param {{ task: Task, output: Task["outputs"][number] }} props */
function Output({ task, output: { file, topic } }) {
  const [content, setContent] = useState({ text: "", url: "" });
  const { isBusy, problem, run } = useAction();
  useEffect(() => () => URL.revokeObjectURL(content.url), [content.url]);
  const show = () => run(async () => {
    const blob = await postForBlob(`tasks/${encodeId(task.task_id)}/output`, { topic });
    const text = await blob.text();
    setContent({ text: /[\0\ufffd]/.test(text) ? "(binary data)" : text || "(empty)", url: URL.createObjectURL(blob) });
  });
  if (!content.url) {
    return (
      <>
        <button type="button" class="small" disabled={isBusy} onClick={show}>{isBusy ? "Loading…" : `Show output ${file}`}</button>
        <ErrorMessage text={problem} />
      </>
    );
  }
  return (
    <>
      <pre tabIndex={0} aria-label={`Output ${file}`}>{content.text}</pre>
      <a class="small" href={content.url} download={file}>{`Save ${file}`}</a>
    </>
  );
}

/** @param {Task} task */
const devicesText = (task) => (task.deployment && !task.proplet ? `${task.deployment.running} of ${pluralize(task.deployment.desired, "device")}` : placementText(task));

/** A task's status, with the reason if it is blocked. @param {{ task: Task, isDeviceShown?: boolean }} props isDeviceShown: its device is already shown */
function TaskStatus({ task, isDeviceShown }) {
  const { state, proplet, waits, durations, ended_at: ended } = task;
  // A running task's duration dates from its last report, so it is shown only once the task has ended.
  const time = ended !== null && durations.running_s > 0 ? `, after ${formatDuration(durations.running_s)}` : task.time_left ? `, ${task.time_left}` : "";
  const where = isDeviceShown ? null : devicesText(task);
  if (waits) return <p class={waits.reason === "busy" ? "quiet" : "warning"}>{`${proplet ?? ""} ${waitText(waits)}`}</p>;
  if (task.fault) return <p class="warning">{`${capitalize(task.fault)}${where ? ` · ${where}` : ""}`}</p>;
  return <p class="quiet standing" data-state={state}>{`${STATE_LABELS[state] ?? capitalize(state)}${where ? ` on ${where}` : state === "queued" ? " for a device" : ""}${time}`}{ended !== null && <>, <RelativeTime at={ended} /></>}</p>;
}

/** @param {{ task: Task }} props */
const CancelButton = ({ task: { task_id: id, ended_at: ended } }) => ended === null && <ActionButton isDanger label={`Cancel ${id}`} action={() => submit(`tasks/${encodeId(id)}/cancel`)}>Cancel</ActionButton>;

/** @param {{ task: Task, isSubtask?: boolean }} props isSubtask: one device's part of a multi-device task, shown with its output */
export function TaskRow({ task, isSubtask }) {
  const name = taskName(task, usePrograms());
  return (
    <li class="row">
      <div>
        <Link to={["tasks", task.task_id]}>{isSubtask ? task.proplet : name}</Link>
        <TaskStatus task={task} isDeviceShown={isSubtask} />
        {task.message && !task.waits && <p class="quiet">{task.message}</p>}
        {isSubtask && task.stdout_tail && <pre tabIndex={0}>{task.stdout_tail}</pre>}
      </div>
      <CancelButton task={task} />
    </li>
  );
}

/** @param {{ filters: Record<string, string>, emptyText: string }} props */
export function TaskList({ filters, emptyText }) {
  const { resource, pages } = usePagination("tasks", filters, PAGE_SIZE, ofKind("task", "proplet"));
  if (resource.data === null) return <LoadingState resource={resource} />;
  const isSubtask = !!filters.group;
  /** @type {Task[]} */
  const tasks = isSubtask ? resource.data.items.toSorted((a, b) => a.task_id.localeCompare(b.task_id, "en", { numeric: true })) : resource.data.items;
  return (
    <div class="card">
      <ul class="rows" data-testid={isSubtask ? "parts" : "tasks"}>{tasks.map((task) => <TaskRow key={task.task_id} task={task} isSubtask={isSubtask} />)}</ul>
      {tasks.length === 0 && <p class="row text">{emptyText}</p>}
      {pages}
    </div>
  );
}

/** @param {string} id @returns {Resource<Task>} */
export const useTask = (id) => useResource(`tasks/${encodeId(id)}`, (change) => change.id === id || change.kind === "proplet");

/** @param {{ task: Task }} props */
function TaskDetails({ task: { task_id: id, reason, exit_code: code, image, attempt, proplet, round_id: round, deployment } }) {
  const programs = usePrograms();
  return (
    <KeyValueList
      of={[
        ["Program", image && imageName(image, programs)],
        ["Device", proplet && <Link to={["devices", proplet]} />],
        ["Part of", round && <Link to={["rounds", round]}>{roundName(round)}</Link>],
        ["Service", deployment && <Link to={["services", id]}>Devices, rollout and logs</Link>],
        ["Reason", reason === "exit_code" ? `exit code ${code}` : reason?.replaceAll("_", " ")],
        ["Attempt", attempt > 1 && attempt],
        ["ID", id],
      ]}
    />
  );
}

/** A task's status and output. @param {{ id: string, isBrief?: boolean }} props */
export function TaskCard({ id, isBrief }) {
  const resource = useTask(id);
  const isOperator = useIsOperator();
  if (resource.data === null) return <LoadingState resource={resource} />;
  const { data: task } = resource;
  const { message, waits, stdout_tail: printed, stderr_tail: errors, round_id: round, outputs, devices } = task;
  return (
    <>
      <div class="card task" id="task">
        <div class="row"><div><TaskStatus task={task} />{(waits || message) && <p><TextWithCode text={waits?.cure ?? ""} />{!waits && message}</p>}</div><CancelButton task={task} /></div>
        <div class="column">
          {printed && <pre tabIndex={0}>{printed}</pre>}
          {errors && <pre tabIndex={0}>{errors}</pre>}
          {round === null && isOperator && outputs.map((output) => <Output key={output.topic} task={task} output={output} />)}
        </div>
        {!isBrief && <TaskDetails task={task} />}
      </div>
      {devices !== null && <TaskList filters={{ group: id }} emptyText="Not assigned to any device yet." />}
    </>
  );
}
