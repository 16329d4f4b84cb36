// The button and dialog that resume or extend an experiment that has ended.

import { useState } from "preact/hooks";
import { encodeId, submit } from "../api/client.js";
import { useAction, useIsOperator } from "../api/hooks.js";
import { Dialog, ErrorMessage } from "../components.jsx";
import { Field } from "../fields.jsx";
import { pluralize } from "../format.js";

/** @import { Experiment } from "../types.js" */

/** @param {{ experiment: Experiment, onClose: () => void }} props */
function ResumeDialog({ experiment: { experiment_id: id, order, epsilon, rounds_completed: done }, onClose }) {
  const planned = Number(order?.rounds ?? done);
  const [rounds, setRounds] = useState(String(planned > done ? planned : 2 * done));
  const [budget, setBudget] = useState("");
  const { isBusy, problem, run } = useAction();
  const resume = (/** @type {Event} */ event) => {
    event.preventDefault();
    run(async () => {
      await submit(`experiments/${encodeId(id)}/resume`, { rounds: Number(rounds), epsilon: budget ? Number(budget) : null });
      onClose();
    });
  };
  return (
    <Dialog title={`Resume ${id}`} onClose={onClose}>
      <form onSubmit={resume}>
        <p>{`It has completed ${pluralize(done, "round")}, and continues from its last version with the same settings.`}</p>
        <Field label="Total number of rounds" type="number" name="rounds" required min={done + 1} value={rounds} onChange={setRounds} />
        {typeof epsilon === "number" && (
          <Field label="Total privacy budget (epsilon, ε)" type="number" name="epsilon" step="any" min={epsilon} required={Number(rounds) > planned} value={budget} onChange={setBudget} hint="It includes what was spent. Additional rounds need a larger total." />
        )}
        <ErrorMessage text={problem} />
        <button class="main" disabled={isBusy}>{isBusy ? "Please wait…" : "Resume"}</button>
      </form>
      <button class="main soft" type="button" onClick={onClose}>Cancel</button>
    </Dialog>
  );
}

/** @param {{ experiment: Experiment }} props */
export function ResumeButton({ experiment }) {
  const [isOpen, setOpen] = useState(false);
  if (!useIsOperator()) return null;
  return (
    <>
      <button type="button" class="small" aria-label={`Resume ${experiment.experiment_id}`} onClick={() => setOpen(true)}>Resume…</button>
      {isOpen && <ResumeDialog experiment={experiment} onClose={() => setOpen(false)} />}
    </>
  );
}
