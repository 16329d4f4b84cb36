// Loads a component's code when it is first shown.

import { useEffect, useState } from "preact/hooks";

import { EmptyState } from "./components.jsx";

/** @import { FunctionComponent } from "preact" */

/** @template {object} Props @param {() => Promise<FunctionComponent<Props>>} load @returns {FunctionComponent<Props>} */
export function lazy(load) {
  /** @type {FunctionComponent<Props> | undefined} */
  let Component;
  return function Lazy(props) {
    const [status, setStatus] = useState("loading");
    useEffect(() => {
      load().then((loaded) => {
        Component = loaded;
        setStatus("loaded");
      }, () => setStatus("failed"));
    }, []);
    if (Component) return <Component {...props} />;
    if (status === "loading") return <EmptyState>Loading…</EmptyState>;
    // Browsers remember a failed import until the page is reloaded.
    return <EmptyState>Cannot load this view: Roost is unreachable or has been upgraded. <button type="button" class="small" onClick={() => location.reload()}>Reload</button></EmptyState>;
  };
}
