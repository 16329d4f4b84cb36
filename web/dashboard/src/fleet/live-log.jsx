// The end of a task's log, which is read from its device while the page is visible.

import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";

import { encodeId, getText, serverNow } from "../api/client.js";
import { ErrorMessage } from "../components.jsx";

const POLL_MS = 2000;
const PERIOD_S = 600;

/** @param {{ at: number, text: string }} line */
const formatLine = ({ at, text }) => `${new Date(at * 1000).toLocaleTimeString("en-GB")}  ${text}`;

/** @param {{ id: string }} props */
export function LiveLog({ id }) {
  const [text, setText] = useState("");
  const [problem, setProblem] = useState("");
  const element = useRef(/** @type {HTMLPreElement | null} */ (null));
  const isAtEnd = useRef(true);
  useEffect(() => {
    let [isActive, oldest] = [true, 0];
    const load = async () => {
      // Do not make the device resend lines that no longer fit.
      const seconds = Math.min(PERIOD_S, Math.max(0, Math.ceil(serverNow() - oldest)) + 3);
      const { lines, truncated } = JSON.parse(await getText(`tasks/${encodeId(id)}/logs?since_s=${seconds}`));
      if (truncated) oldest = lines[0].at;
      setText(lines.map(formatLine).join("\n") || "No output in the last 10 minutes.");
    };
    const poll = async () => {
      if (!isActive) return;
      if (!document.hidden) setProblem(await load().then(() => "", ({ message }) => message));
      setTimeout(poll, POLL_MS);
    };
    poll();
    return () => void (isActive = false);
  }, [id]);
  useLayoutEffect(() => {
    if (isAtEnd.current) element.current?.scrollTo(0, element.current.scrollHeight);
  }, [text]);
  return (
    <div class="card padded">
      {(text || !problem) && <pre ref={element} tabIndex={0} aria-label="Log" onScroll={({ currentTarget: { scrollHeight, scrollTop, clientHeight } }) => void (isAtEnd.current = scrollHeight - scrollTop - clientHeight < 8)}>{text || "Loading…"}</pre>}
      <ErrorMessage text={problem} />
    </div>
  );
}
