// Alerts: current problems, and failures until they are dismissed in this browser.

import { useEffect, useState } from "preact/hooks";

import { serverNow } from "./api/client.js";
import { Section, ShowMore, TextWithCode } from "./components.jsx";
import { formatClockTime, sinceText } from "./format.js";
import { TaskLink } from "./learning/notices.jsx";
import { SECTIONS, routeUrl } from "./route.js";

/** @import { Alert, FailureAlert, OverviewData } from "./types.js" */

const STORAGE_KEY = "roost-dismissed";
const MAX_DISMISSED = 1000, INITIAL_ROWS = 3;

/** The dismissed keys, for a browser that blocks storage. @type {string[]} */
let unsaved = [];

function dismissedKeys() {
  try {
    return [...(localStorage.getItem(STORAGE_KEY)?.split(" ") ?? []), ...unsaved];
  } catch {
    return unsaved;
  }
}

/** @param {FailureAlert[]} failures */
function dismiss(failures) {
  const keys = [...new Set([...dismissedKeys(), ...failures.map(({ key }) => key)])].slice(-MAX_DISMISSED);
  try {
    localStorage.setItem(STORAGE_KEY, keys.join(" "));
  } catch {
    unsaved = keys;
  }
  dispatchEvent(new Event("storage")); // the browser notifies only the other tabs
}

/** Return the alerts. A missing model and a lost broker connection are shown elsewhere. @param {OverviewData | null} now */
export function useAlerts(now) {
  const [dismissed, setDismissed] = useState(dismissedKeys);
  useEffect(() => {
    const update = () => setDismissed(dismissedKeys());
    addEventListener("storage", update);
    return () => removeEventListener("storage", update);
  }, []);
  const problems = now?.broker.connected ? now.needs_a_hand.filter(({ kind, id }) => kind !== "round" && (kind !== "model" || id !== null)) : [];
  const failures = now?.failures.filter(({ key }) => !dismissed.includes(key)) ?? [];
  return { problems, failures, count: problems.length + failures.length };
}

/** @param {{ kind: string | null, id: string | null }} props */
const ShowLink = ({ kind, id }) => (kind && id ? <a class="small" href={routeUrl(SECTIONS[kind], id)} aria-label={`Show ${id}`}>Show</a> : null);

/** @param {Alert} alert */
const problemRow = ({ what, why, cure, kind, id, since }) => (
  <li key={`${kind}${id}${what}`} class="row">
    <div>
      <b>{since ? sinceText(what, formatClockTime(since, serverNow())) : what}</b>
      <p><TextWithCode text={why} /></p>
      <p class="quiet"><TextWithCode text={cure} /></p>
    </div>
    <ShowLink kind={kind} id={id} />
  </li>
);

/** @param {FailureAlert} failure */
const failureRow = (failure) => (
  <li key={failure.key} class="row failure">
    <div><b>{failure.what}</b><p><TextWithCode text={failure.why} /></p></div>
    <span class="acts">
      <ShowLink kind={failure.kind} id={failure.id} />
      <TaskLink id={failure.task_id} />
      <button type="button" class="small" data-testid={`dismiss-${failure.id}`} aria-label={`Dismiss: ${failure.what}`} onClick={() => dismiss([failure])}>Dismiss</button>
    </span>
  </li>
);

/** @param {ReturnType<typeof useAlerts>} props */
export function Alerts({ problems, failures, count }) {
  const [limit, setLimit] = useState(INITIAL_ROWS);
  const rows = [...problems.slice(0, limit).map(problemRow), ...failures.slice(0, limit).map(failureRow)];
  return (
    <Section id="hands" title="Needs attention" aside={failures.length > 1 && <button type="button" class="small" onClick={() => dismiss(failures)}>Dismiss all failures</button>}>
      <div class="card">
        <ul class="rows">{rows}</ul>
        <ShowMore shown={rows.length} total={count} noun="item" onMore={() => setLimit(limit + 50)} />
      </div>
    </Section>
  );
}
