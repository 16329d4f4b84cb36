// The notices and device failures that the coordinator stores with a round or an experiment.

import { useState } from "preact/hooks";

import { Link, ShowMore, TextWithCode } from "../components.jsx";
import { capitalize, roundName } from "../format.js";
import { routeUrl } from "../route.js";

/** @import { Failure, Notice } from "../types.js" */

const INITIAL_ROWS = 4;

/** @param {{ id: string | null }} props */
export const TaskLink = ({ id }) => (id ? <a class="small" data-testid="traceback" href={routeUrl("tasks", id)} aria-label={`Error details of ${id}`}>Error details</a> : null);

/** @param {Failure} failure */
const failureRow = ({ headline, detail, round_id: round, task_id: task }) => (
  <li class="row failure">
    <div><b>{headline}</b>{round && <> in <Link to={["rounds", round]}>{roundName(round)}</Link></>}<p>{detail}</p></div>
    <TaskLink id={task} />
  </li>
);

/** @param {Notice} notice */
const noticeRow = ({ level, text, devices, more_devices: hasMore }) => (
  <li class="row">
    <div>
      <p><b class={level === "warning" ? "warning" : ""}>{level === "info" ? "Note" : capitalize(level)}:</b> <TextWithCode text={text} /></p>
      {devices.length > 0 && <small>{`${devices.join(", ")}${hasMore ? " and others" : ""}`}</small>}
    </div>
  </li>
);

/** Failures, then warnings, then notes. @param {{ notices: Notice[], failures?: Failure[] }} props */
export function NoticeList({ notices, failures = [] }) {
  const [limit, setLimit] = useState(INITIAL_ROWS);
  const ordered = notices.toSorted((a, b) => Number(a.level === "info") - Number(b.level === "info"));
  const rows = [...failures.slice(0, limit).map(failureRow), ...ordered.slice(0, limit).map(noticeRow)];
  return rows.length === 0 ? null : (
    <div class="notices">
      <ul class="rows" aria-label="Failures and notices">{rows}</ul>
      <ShowMore shown={rows.length} total={failures.length + notices.length} noun="item" onMore={() => setLimit(Infinity)} />
    </div>
  );
}
