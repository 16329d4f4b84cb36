// An administrator's buttons for draining devices and updating their release of Roost.

import { useState } from "preact/hooks";

import { encodeId, submit } from "../api/client.js";
import { useIsAdministrator } from "../api/hooks.js";
import { ActionButton, Dialog, TextWithCode } from "../components.jsx";
import { navigate, routeUrl } from "../route.js";

/** @import { Proplet } from "../types.js" */

/** The id of the service that rolls out releases, and the name of its program. */
export const ROLLOUT = "roost-update";

const showRollout = () => navigate(routeUrl("services", ROLLOUT));

/** @param {{ device: Proplet }} props */
export function DrainButton({ device: { proplet: name, drain, status } }) {
  if (!useIsAdministrator() || status !== "online") return null;
  const confirmText = drain ? undefined : `${name} will finish its tasks and accept no new ones. Its services keep running.`;
  return <ActionButton confirmText={confirmText} action={() => submit(`proplets/${encodeId(name)}/drain`, { drain: !drain })}>{drain ? "Resume" : "Drain"}</ActionButton>;
}

/** @param {{ device?: Proplet }} props without a device, it updates all of them */
export function UpdateButton({ device }) {
  const [notes, setNotes] = useState(/** @type {string[]} */ ([]));
  if (!useIsAdministrator() || device?.programs.includes(ROLLOUT) === false) return null;
  const update = async () => {
    const rollout = await submit("rollouts", { proplets: device ? [device.proplet] : null });
    if (rollout.notes.length > 0) setNotes(rollout.notes);
    else showRollout();
  };
  return (
    <>
      <ActionButton confirmText={`${device?.proplet ?? "Every enrolled device, starting with one,"} will install the server's release of Roost and restart. A failure rolls it back. This replaces any unfinished rollout.`} action={update}>{device ? "Update Roost" : "Update all"}</ActionButton>
      {notes.length > 0 && (
        <Dialog title="The rollout has begun" onClose={showRollout}>
          {notes.map((note) => <p key={note}><TextWithCode text={note} /></p>)}
          <button type="button" class="main" onClick={showRollout}>Show progress</button>
        </Dialog>
      )}
    </>
  );
}
