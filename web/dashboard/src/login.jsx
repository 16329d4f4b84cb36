// The login form, shown when the dashboard is reachable from other machines, and the logout.

import { useState } from "preact/hooks";

import { submit } from "./api/client.js";
import { changeFeed, useAction, useResource } from "./api/hooks.js";
import { ErrorMessage } from "./components.jsx";

export function Login() {
  const [token, setToken] = useState("");
  const { isBusy, problem, run } = useAction();
  const logIn = async (/** @type {Event} */ event) => {
    event.preventDefault();
    if (await run(() => submit("session", { token }))) changeFeed.open(true);
  };
  return (
    <form class="card login" onSubmit={logIn}>
      <h1>Log in with a token</h1>
      <p class="quiet">Enter your password from roost user add, or one of the shared tokens in .roost/dashboard: operator-token (full access) and viewer-token (read-only).</p>
      <label>
        Token
        <input type="password" name="token" autocomplete="current-password" required autofocus value={token} onInput={({ currentTarget }) => setToken(currentTarget.value)} />
      </label>
      <ErrorMessage text={problem} />
      <button class="main" type="submit" disabled={isBusy}>{isBusy ? "Please wait…" : "Log in"}</button>
    </form>
  );
}

export function LogoutButton() {
  const { isBusy, problem, run } = useAction();
  const logOut = async () => {
    if (!(await run(() => submit("session", {}, "DELETE")))) return;
    changeFeed.open(true); // the other tabs lose the shared stream, and then show the login form
    location.reload(); // drop the data that this tab has loaded
  };
  if (!useResource("session").data?.login_expires_at) return null;
  return (
    <>
      <button type="button" class="small" data-testid="log-out" disabled={isBusy} onClick={logOut}>Log out</button>
      <ErrorMessage text={problem} />
    </>
  );
}
