// From nothing to a model that learns: with handwritten digits, or with a table of one's own.

import { useState } from "preact/hooks";

import { Drop } from "../fields.jsx";
import { of, useData, useOrder } from "../live/use.js";
import { Command, Empty, Problem, Unread } from "../parts.jsx";
import { several } from "../words.js";
import { launch } from "./launch.js";
import { OwnTable } from "./table.jsx";

/** @import { Data, Read } from "../types.js" */

export function Begin() {
  /** @type {Read<Data>} */
  const read = useData("data", of("proplet"));
  const { data: session } = useData("session");
  const [file, setFile] = useState(/** @type {File | null} */ (null));
  const { isBusy, problem, run } = useOrder();
  const { data } = read;
  if (data === null || session === null) return <Unread read={read} />;
  if (!session.may_order) return <Empty>Your token lets you look. Whoever has the operator’s can begin here.</Empty>;
  if (file) return <OwnTable file={file} data={data} onClose={() => setFile(null)} />;
  const tryDigits = () => run(() => launch("samples/digits", {}, "digits"));
  return (
    <div class="both begin">
      <div class="card padded column">
        <h2>See how it works</h2>
        {data.local.length > 0
          ? <p>{`The computer that runs Roost plays ${several(data.local.length, "device")} (“proplets”). Each gets its own share of handwritten digits, and together they learn to read them, without showing each other a single one.`}</p>
          : <p>The digits go to devices that Roost’s own computer plays, and it plays none. <Command text="roost up --proplets 4" /> starts some.</p>}
        <Problem text={problem} />
        <button type="button" class="main" disabled={isBusy || data.local.length === 0} data-testid="digits" onClick={tryDigits}>{isBusy ? "Handing out the digits…" : "Try it with handwritten digits"}</button>
      </div>
      <div class="card padded column">
        <h2>Use my own table</h2>
        <p>A CSV file with a row for each example. You choose a column, and the model learns to predict it from the others.</p>
        <Drop id="table-file" onFile={setFile}>Drop a file here, or choose one</Drop>
      </div>
    </div>
  );
}
