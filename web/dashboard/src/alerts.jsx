// Alerts: the site's open problems, and the steps that its setup still needs.

import { useState } from "preact/hooks";

import { encodeId, serverNow, submit } from "./api/client.js";
import { ActionButton, Section, ShowMore, TextWithCode } from "./components.jsx";
import { formatClockTime, sinceText } from "./format.js";
import { SECTIONS, routeUrl } from "./route.js";

/** @import { Alert, OverviewData } from "./types.js" */

const INITIAL_ROWS = 3;

/** Return the alerts. A missing model and a lost broker connection are shown elsewhere. @param {OverviewData | null} now */
export const alertsOf = (now) => (now?.broker.connected ? now.needs_a_hand.filter(({ kind, id }) => kind !== "model" || id !== null) : []);

/** @param {{ kind: string | null, id: string | null }} props */
const ShowLink = ({ kind, id }) => (kind && id ? <a class="small" href={routeUrl(SECTIONS[kind], id)} aria-label={`Show ${id}`}>Show</a> : null);

/** @param {Alert} alert */
const problemRow = ({ what, why, cure, kind, id, since, code }) => (
  <li key={`${kind}${id}${what}`} class="row">
    <div>
      <b>{since ? sinceText(what, formatClockTime(since, serverNow())) : what}</b>
      <p><TextWithCode text={why} /></p>
      <p class="quiet"><TextWithCode text={cure} /></p>
    </div>
    <span class="acts">
      <ShowLink kind={kind} id={id} />
      {code === "experiment_failed" && id && <ActionButton label={`Dismiss the failure of ${id}`} action={() => submit(`experiments/${encodeId(id)}/stop`, { reason: "dismissed" })}>Dismiss</ActionButton>}
    </span>
  </li>
);

/** @param {{ alerts: Alert[] }} props */
export function Alerts({ alerts }) {
  const [limit, setLimit] = useState(INITIAL_ROWS);
  const rows = alerts.slice(0, limit).map(problemRow);
  return (
    <Section id="hands" title="Needs attention">
      <div class="card">
        <ul class="rows">{rows}</ul>
        <ShowMore shown={rows.length} total={alerts.length} noun="item" onMore={() => setLimit(limit + 50)} />
      </div>
    </Section>
  );
}
