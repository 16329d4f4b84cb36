// Asks for a token, where others than this machine's users can reach the dashboard.

import { useState } from "preact/hooks";

import { order } from "./live/api.js";
import { Problem } from "./parts.jsx";
import { changes, useOrder } from "./live/use.js";

export function Login() {
  const [token, setToken] = useState("");
  const { isBusy, problem, run } = useOrder();
  const enter = async (/** @type {Event} */ event) => {
    event.preventDefault();
    if (await run(() => order("session", { token }))) changes.open(true);
  };
  return (
    <form class="card login" onSubmit={enter}>
      <h1>This dashboard needs a token</h1>
      <p class="quiet">Whoever runs this Roost has two, in the folder .roost/dashboard: operator-token, and viewer-token, which lets you look and start nothing.</p>
      <label>
        Token
        <input type="password" name="token" autocomplete="current-password" required autofocus value={token} onInput={({ currentTarget }) => setToken(currentTarget.value)} />
      </label>
      <Problem text={problem} />
      <button class="main" type="submit" disabled={isBusy}>{isBusy ? "One moment…" : "Enter"}</button>
    </form>
  );
}
