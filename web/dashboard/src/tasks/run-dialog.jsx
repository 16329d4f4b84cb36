// The dialog that runs a program once, on a schedule or as a service.

import { useEffect, useRef, useState } from "preact/hooks";

import { encodeId, submit } from "../api/client.js";
import { changeFeed, useAction, useIsOperator, useResource } from "../api/hooks.js";
import { Dialog, ErrorMessage } from "../components.jsx";
import { DropZone, Field, ID_CONSTRAINTS, SegmentedControl, Select, useForm } from "../fields.jsx";
import { useLabelOptions } from "../fleet/devices.jsx";
import { imageName } from "../format.js";
import { navigate, routeUrl } from "../route.js";
import { CUSTOM_CRON, DAYS, EVERY_DEVICE, HOURLY, buildCron, buildTaskRequest } from "./request.js";
import { TaskCard, usePrograms } from "./task-components.jsx";

/** @import { Options } from "../fields.jsx" */
/** @import { Page, Program, Proplet, Resource } from "../types.js" */
/** @import { TaskForm } from "./request.js" */
/** @typedef {ReturnType<typeof useForm<TaskForm>>} Form */

const FROM_REGISTRY = "by address";
const ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone;

/** The form's initial values: those last submitted, until the page is closed. @type {TaskForm} */
let lastSubmitted = { image: "", where: "", when: "once", days: "*", time: "06:00", cron: "", name: "", args: "", mounts: "", input: "", topic: "" };

/** @param {Form & { programs: Program[], onAdd: (program: Program) => void }} props */
function ProgramFields({ form, set, bind, programs, onAdd }) {
  const [isTyped, setTyped] = useState(false);
  const { isBusy, problem, run } = useAction();
  const named = programs.filter(({ name }, n) => programs.findIndex((other) => other.name === name) === n);
  const add = (/** @type {File} */ file) => run(async () => {
    const program = await submit(`programs?file=${encodeId(file.name)}`, file);
    onAdd(program);
    changeFeed.emit({ kind: "program", id: program.name, item: program }); // the service sends no events for new programs
    setTyped(false);
    set({ image: program.image });
  });
  const choose = (/** @type {string} */ value) => {
    setTyped(value === FROM_REGISTRY);
    set({ image: value === FROM_REGISTRY ? "" : value });
  };
  /** @type {Options} */
  const options = [["", "Choose…"], ...named.map(({ name, image }) => /** @type {[string, string]} */ ([image, name])), [FROM_REGISTRY, "From a registry…"]];
  return (
    <>
      <div class="fields">
        <Select label="Program" name="program" required value={isTyped ? FROM_REGISTRY : form.image} options={options} onChange={choose} />
        <DropZone id="program-file" accept=".wasm" onFile={add}>{isBusy ? "Uploading…" : "Or drop a .wasm file"}</DropZone>
      </div>
      {isTyped && <Field label="Image reference" required placeholder="oci://host/name:tag" {...bind("image")} />}
      <ErrorMessage text={problem} />
    </>
  );
}

/** @param {Form} props */
const ScheduleFields = ({ form: { days }, bind }) => (
  <div class="fields">
    <Select label="When" options={[...DAYS, [HOURLY, "Every hour"], [CUSTOM_CRON, "Custom (cron)…"]]} {...bind("days")} />
    {days === CUSTOM_CRON ? <Field label="Cron expression (minute, hour, day, month, weekday)" required placeholder="*/15 * * * *" {...bind("cron")} /> : days !== HOURLY && <Field label={`At (${ZONE})`} type="time" required {...bind("time")} />}
  </div>
);

/** @param {Form & { isOpen: boolean }} props */
const InputFields = ({ form, set, bind, isOpen }) => (
  <details class="more" open={isOpen}>
    <summary>Arguments, input and output</summary>
    <div class="fields">
      <Field label="Arguments" placeholder="none" {...bind("args")} />
      <Field label="Datasets" placeholder="none" {...bind("mounts")} />
      <label>
        Input text (available as /in/text)
        <textarea name="input" rows={2} placeholder="none" value={form.input} onInput={({ currentTarget }) => set({ input: currentTarget.value })} />
      </label>
      <Field label="Output topic" placeholder="none" {...bind("topic")} />
    </div>
  </details>
);

/** Fill in the defaults: a placement for a service, or a name for a schedule. @param {TaskForm} job @param {Program[]} programs @returns {TaskForm} */
function withDefaults(job, programs) {
  if (job.when === "always") return { ...job, where: job.where || EVERY_DEVICE };
  return { ...job, name: job.name || imageName(job.image, programs).replace(/^.*[/:]|[^\w.-]/g, "") };
}

/** The launched task's card, scrolled into view. @param {{ id: string }} props */
function LaunchedTask({ id }) {
  const resultRef = useRef(/** @type {HTMLDivElement | null} */ (null));
  useEffect(() => resultRef.current?.scrollIntoView({ block: "center" }), []);
  return <div ref={resultRef} class="column" role="status" data-testid="result"><TaskCard id={id} isBrief /></div>;
}

/** @param {{ device: string | undefined, onClose: () => void }} props */
function RunDialog({ device, onClose }) {
  /** @type {Resource<Page<Proplet>>} */
  const { data: online } = useResource("proplets?status=online&limit=1000");
  const { data: schedules } = useResource("schedules?limit=1000");
  const [added, setAdded] = useState(/** @type {Program[]} */ ([]));
  const programs = [...added, ...usePrograms()];
  const fields = useForm({ ...lastSubmitted, name: "", where: device ?? lastSubmitted.where });
  const { form, bind, set } = fields;
  const [hasInputs] = useState(!!(lastSubmitted.args || lastSubmitted.input || lastSubmitted.mounts || lastSubmitted.topic)); // show values carried over from the last run
  const [started, setStarted] = useState("");
  const { isBusy, problem, run } = useAction();
  const isService = form.when === "always";
  const job = withDefaults(form, programs);
  const replaces = form.when === "clock" && schedules?.items.some((/** @type {any} */ schedule) => schedule.schedule_id === job.name);
  const start = (/** @type {Event} */ event) => {
    event.preventDefault();
    lastSubmitted = form;
    run(async () => {
      const task = buildTaskRequest(job);
      if (form.when === "once") return setStarted((await submit("tasks", task)).task_id);
      const created = await (isService ? submit("tasks", task) : submit(`schedules/${encodeId(job.name)}`, { cron: buildCron(form), zone: ZONE, task }, "PUT"));
      onClose();
      return navigate(isService ? routeUrl("tasks", created.task_id) : routeUrl("schedules", job.name));
    });
  };
  /** @type {Options} */
  const anywhere = isService ? [] : [["", "Any eligible device"]];
  const names = (online?.items ?? []).map(({ proplet }) => /** @type {[string, string]} */ ([proplet, proplet]));
  return (
    <Dialog title="Run a program" onClose={onClose} isWide>
      <form onSubmit={start}>
        <ProgramFields {...fields} programs={programs} onAdd={(program) => setAdded([program, ...added])} />
        <SegmentedControl label="How often" options={[["once", "Once"], ["clock", "On a schedule"], ["always", "As a service"]]} {...bind("when")} />
        {isService && <p class="quiet">Each device restarts the program whenever it exits, until you cancel it.</p>}
        {form.when === "clock" && <ScheduleFields {...fields} />}
        <div class="fields">
          <Select label="Run on" name="where" value={job.where} options={[...anywhere, [EVERY_DEVICE, "Every device"], ...useLabelOptions("Every device with "), ...names]} onChange={(where) => set({ where })} />
          {form.when !== "once" && <Field label="Name" placeholder={job.name || "automatic"} {...ID_CONSTRAINTS} {...bind("name")} />}
        </div>
        <InputFields {...fields} isOpen={hasInputs} />
        <ErrorMessage text={problem} />
        <button class="main" type="submit" disabled={isBusy} data-testid="run-go">{isBusy ? "Please wait…" : replaces ? `Replace the schedule ${job.name}` : { once: "Run", clock: "Add the schedule", always: "Start the service" }[form.when]}</button>
        {started && <LaunchedTask key={started} id={started} />}
        <button class="main soft" type="button" onClick={onClose}>Close</button>
      </form>
    </Dialog>
  );
}

/** @param {{ device?: string }} props */
export function RunButton({ device }) {
  const [isOpen, setOpen] = useState(false);
  if (!useIsOperator()) return null;
  return (
    <>
      <button type="button" class="small" data-testid="run" onClick={() => setOpen(true)}>Run a program</button>
      {isOpen && <RunDialog device={device} onClose={() => setOpen(false)} />}
    </>
  );
}
