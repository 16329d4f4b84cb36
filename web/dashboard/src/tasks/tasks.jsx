// The task list view and the task view.

import { encodeId, submit } from "../api/client.js";
import { ActionButton, Section, View } from "../components.jsx";
import { Select } from "../fields.jsx";
import { ServiceList } from "../fleet/services.jsx";
import { taskName } from "../format.js";
import { navigate, routeUrl, updateQuery } from "../route.js";
import { RunButton } from "./run-dialog.jsx";
import { ScheduleList } from "./schedules.jsx";
import { TaskCard, TaskList, usePrograms, useTask } from "./task-components.jsx";

const RUNNING = "queued,dispatched,running";

/** @param {{ id: string }} props */
export function TaskView({ id }) {
  const { data: task } = useTask(id);
  const rerun = async () => navigate(routeUrl("tasks", (await submit(`tasks/${encodeId(id)}/rerun`)).task_id));
  return (
    <View title={taskName(task ?? { task_id: id }, usePrograms())} parent={["Tasks", "#/tasks"]} aside={task?.round_id === null && task.ended_at !== null && <ActionButton action={rerun}>Run again</ActionButton>}>
      <div class="column"><TaskCard id={id} /></div>
    </View>
  );
}

/** @param {{ query: URLSearchParams }} props */
export function TasksView({ query }) {
  const [show, proplet] = ["show", "device"].map((name) => query.get(name) ?? "");
  // Hide round tasks unless they failed, because an experiment's tasks would crowd out all others.
  const filters = { status: { running: RUNNING, failed: "failed,expired" }[show] ?? "", routine: String(show !== ""), ...(proplet ? { proplet } : { group: "" }) };
  const filter = <Select isLabelHidden label="Filter tasks" name="show" value={show} options={[["", "All except routine training"], ["all", "All"], ["running", "Running"], ["failed", "Failed"]]} onChange={(value) => updateQuery({ show: value })} />;
  return (
    <View title={proplet ? `Tasks on ${proplet}` : "Tasks"} aside={<RunButton device={proplet || undefined} />}>
      {!proplet && <ServiceList />}
      {!proplet && <ScheduleList />}
      <Section id="tasks" title="Current and recent tasks" aside={filter}>
        <TaskList filters={filters} emptyText={show ? "No tasks match." : "No tasks yet, apart from training. A task is one run of a program on a device."} />
      </Section>
    </View>
  );
}
