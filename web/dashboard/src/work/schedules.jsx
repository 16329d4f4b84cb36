// Tasks by the clock.

import { order, part } from "../live/api.js";
import { of, useData } from "../live/use.js";
import { Link, OrderButton, Section, Unread, View, usePaged } from "../parts.jsx";
import { go } from "../route.js";
import { imageName, whereText } from "../words.js";
import { cronText } from "./request.js";
import { TaskList, usePrograms } from "./tasks.jsx";

/** @import { Read, Schedule } from "../types.js" */

/** A time as the manager tells it, in the schedule's own zone. @param {string} planned */
const clock = (planned) => planned.slice(0, 16).replace("T", " ");

/** @param {{ schedule: Schedule, isAlone?: boolean }} props isAlone: the title above it says its name */
function Row({ schedule, isAlone }) {
  const { schedule_id: id, cron, zone, image, paused, next_run: next, last_run: last, problem } = schedule;
  const path = `schedules/${part(id)}`;
  const when = paused ? "Paused" : next ? `Next: ${clock(next)}` : problem ?? "Never due";
  const remove = async () => {
    await order(path, {}, "DELETE");
    go("#/tasks");
  };
  return (
    <li class="row wraps">
      <div>
        {!isAlone && <b><Link to={["schedules", id]} /></b>}
        <p>{`${cronText(cron)} (${zone}): ${imageName(image, usePrograms())} ${whereText(schedule)}`}</p>
        <p class="quiet">{`${when}${last ? `. The last run ${last.outcome ?? "has not ended"}` : ""}.`}</p>
      </div>
      <div class="acts">
        <OrderButton label={`Run now: ${id}`} act={() => order(`${path}/run`)}>Run now</OrderButton>
        <OrderButton label={`${paused ? "Go on with" : "Pause"} ${id}`} act={() => order(`${path}/pause`, { pause: !paused })}>{paused ? "Go on" : "Pause"}</OrderButton>
        <OrderButton isDanger label={`Remove ${id}`} sure={`The schedule ${id} starts nothing any more. What it has started goes on.`} act={remove}>Remove</OrderButton>
      </div>
    </li>
  );
}

/** Shown only where there are some. */
export function Schedules() {
  const { read: { data }, pages } = usePaged("schedules", {}, 10, of("schedule"));
  if (!data?.total) return null;
  return (
    <Section id="schedules" title="By the clock">
      <div class="card"><ul class="rows">{data.items.map((each) => <Row key={each.schedule_id} schedule={each} />)}</ul>{pages}</div>
    </Section>
  );
}

/** @param {{ name: string }} props */
export function ScheduleView({ name }) {
  /** @type {Read<Schedule>} */
  const read = useData(`schedules/${part(name)}`, of("schedule"));
  return (
    <View title={name} above={["Tasks", "#/tasks"]}>
      {read.data === null ? <Unread read={read} /> : (
        <>
          <ul class="card" id="schedule"><Row schedule={read.data} isAlone /></ul>
          <Section id="tasks" title="Its runs"><TaskList wanted={{ experiment: name, group: "" }} none="It has not run yet." /></Section>
        </>
      )}
    </View>
  );
}
