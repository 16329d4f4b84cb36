// An administrator's button and dialog for changing a device's labels.

import { useState } from "preact/hooks";

import { encodeId, submit } from "../api/client.js";
import { useAction, useIsAdministrator } from "../api/hooks.js";
import { Dialog, ErrorMessage } from "../components.jsx";
import { Field, ID_CONSTRAINTS } from "../fields.jsx";

/** @import { Proplet } from "../types.js" */

/** Describe who set a label. @param {Proplet} device @param {string} name */
function origin({ owner_labels: owner, operator_labels: operator }, name) {
  if (!Object.hasOwn(operator, name)) return "Set by the device’s owner";
  return Object.hasOwn(owner, name) ? `Overrides the owner’s value, ${owner[name]}` : "Set on the server";
}

/** @param {{ device: Proplet, onClose: () => void }} props */
function LabelsDialog({ device, onClose }) {
  const [name, setName] = useState("");
  const [value, setValue] = useState("");
  const { isBusy, problem, run } = useAction();
  const path = `proplets/${encodeId(device.proplet)}/labels`;
  const save = (/** @type {Event} */ event) => {
    event.preventDefault();
    run(async () => {
      await submit(path, { labels: { [name]: value } });
      setName("");
      setValue("");
    });
  };
  const labels = Object.entries(device.labels);
  const hint = Object.hasOwn(device.owner_labels, name) ? `It overrides the owner’s value, ${device.owner_labels[name]}, until you remove it.` : undefined;
  return (
    <Dialog title={`Labels of ${device.proplet}`} onClose={onClose}>
      <p>Labels decide which tasks, services and experiments select this device. Services start and stop to match.</p>
      {labels.length > 0 && (
        <ul class="card rows">
          {labels.map(([key, text]) => (
            <li key={key} class="row">
              <div><b>{`${key}: ${text}`}</b><p class="quiet">{origin(device, key)}</p></div>
              {Object.hasOwn(device.operator_labels, key) && <button type="button" class="small" aria-label={`Remove ${key}`} disabled={isBusy} onClick={() => run(() => submit(path, { remove: [key] }))}>Remove</button>}
            </li>
          ))}
        </ul>
      )}
      <form onSubmit={save}>
        <Field label="Name" name="label" required placeholder="group" autocapitalize="none" {...ID_CONSTRAINTS} value={name} onChange={setName} />
        <Field label="Value" name="value" required placeholder="canary" autocapitalize="none" value={value} onChange={setValue} hint={hint} />
        <ErrorMessage text={problem} />
        <button class="main" disabled={isBusy}>{isBusy ? "Please wait…" : "Set label"}</button>
      </form>
      <button class="main soft" type="button" onClick={onClose}>Close</button>
    </Dialog>
  );
}

/** @param {{ device: Proplet }} props */
export function LabelsButton({ device }) {
  const [isOpen, setOpen] = useState(false);
  if (!useIsAdministrator()) return null;
  return (
    <>
      <button type="button" class="small" onClick={() => setOpen(true)}>Labels…</button>
      {isOpen && <LabelsDialog device={device} onClose={() => setOpen(false)} />}
    </>
  );
}
