// UI components shared by all views.

import { useEffect, useRef, useState } from "preact/hooks";

import { serverNow } from "./api/client.js";
import { useAction, useClock, useIsOperator, useResource } from "./api/hooks.js";
import { formatAgo, formatClockTime, formatDuration, parseVersionTopic, pluralize, sinceText, versionName } from "./format.js";
import { routeUrl } from "./route.js";

/** @import { ComponentChildren } from "preact" */
/** @import { ChangeFilter } from "./api/hooks.js" */
/** @import { Page, Resource, Wait } from "./types.js" */

/**
 * A top-level view: the title, its actions and the content.
 * @param {{ title: string, parent?: [string, string], aside?: ComponentChildren, children: ComponentChildren }} props
 *   parent: the name and URL of the parent view
 */
export function View({ title, parent, aside, children }) {
  useEffect(() => {
    document.title = `${title} · Roost`;
  }, [title]);
  return (
    <>
      <div class="title">
        <div>
          {parent && <a href={parent[1]}>{parent[0]}</a>}
          <h1>{title}</h1>
        </div>
        <div class="acts">{aside}</div>
      </div>
      {children}
    </>
  );
}

/** A card with a single message, for empty states. @param {{ children: ComponentChildren }} props */
export const EmptyState = ({ children }) => <div class="card"><p class="row text">{children}</p></div>;

/** A placeholder for a resource that is loading or failed to load. @param {{ resource: Resource<unknown> }} props */
export function LoadingState({ resource: { status, problem } }) {
  if (status === 404) return <EmptyState>Not found. The name may be misspelled, or the record may have expired.</EmptyState>;
  return <EmptyState>{status !== 0 && problem ? problem : "Loading…"}</EmptyState>;
}

/** A link to an entity. The text defaults to its id. @param {{ to: (string | number)[], children?: ComponentChildren }} props */
export const Link = ({ to, children }) => <a href={routeUrl(...to)}>{children ?? to[1]}</a>;

/** @param {{ topic: string | null }} props */
export const VersionLink = ({ topic }) => (parseVersionTopic(topic).length > 0 ? <Link to={["models", ...parseVersionTopic(topic)]}>{versionName(topic)}</Link> : <>{topic}</>);

/** Describe why a device is blocked, as a phrase that follows its name. @param {Wait} wait */
export const waitText = ({ text, since }) => (since === null ? text : sinceText(text, formatClockTime(since, serverNow())));

/** A list of labels and values. Entries without a value are omitted. @param {{ of: [string, ComponentChildren][], class?: string }} props */
export const KeyValueList = ({ of, class: className = "pairs" }) => (
  <dl class={className}>{of.map(([name, value]) => (value ? <div key={name}><dt>{name}</dt><dd>{value}</dd></div> : null))}</dl>
);

/** A table that scrolls horizontally on narrow screens. @param {{ label: string, children: ComponentChildren }} props */
export const ScrollTable = ({ label, children }) => <div class="scrolls" role="group" aria-label={label} tabIndex={0}><table>{children}</table></div>;

/** @param {{ names: string[] }} props */
export const TableHead = ({ names }) => <thead><tr>{names.map((name) => <th key={name} scope="col">{name}</th>)}</tr></thead>;

/**
 * A page section with a heading.
 * @param {{ id: string, title: string, aside?: ComponentChildren, children: ComponentChildren }} props
 */
export function Section({ id, title, aside, children }) {
  return (
    <section id={id} aria-labelledby={`${id}-title`}>
      <header>
        <h2 id={`${id}-title`}>{title}</h2>
        {aside}
      </header>
      {children}
    </section>
  );
}

/** A relative time or an elapsed duration that updates itself. @param {{ at: number, isDuration?: boolean }} props */
export function RelativeTime({ at, isDuration }) {
  const time = useClock(5000);
  return <time dateTime={new Date(at * 1000).toISOString()} title={new Date(at * 1000).toLocaleString()}>{isDuration ? formatDuration(time - at) : formatAgo(at, time)}</time>;
}

/** A shell command with a copy button. @param {{ text: string }} props */
export function Command({ text }) {
  const [isCopied, setCopied] = useState(false);
  const copy = async () => {
    await navigator.clipboard?.writeText(text);
    setCopied(true);
  };
  return (
    <span class="command">
      <code>{text}</code>
      {navigator.clipboard && (
        <button type="button" class="small" onClick={copy} aria-label={`Copy ${text}`}>
          {isCopied ? "Copied" : "Copy"}
        </button>
      )}
    </span>
  );
}

/** Text with commands in backticks. They may be incomplete, so they have no copy button. @param {{ text: string }} props */
export function TextWithCode({ text }) {
  return <>{text.split("`").map((segment, n) => (n % 2 === 1 ? <span key={n} class="command"><code>{segment}</code></span> : segment))}</>;
}

/** An error message. @param {{ text: string }} props */
export const ErrorMessage = ({ text }) => (text ? <p class="problem" role="alert"><TextWithCode text={text} /></p> : null);

/** A progress bar, which is indeterminate if the value is null. @param {{ value: number | null, max: number, label: string }} props */
export function ProgressBar({ value, max, label }) {
  const percent = value === null ? 100 : Math.round(Math.min(100, (100 * value) / (max || 1)));
  return <div class="meter" role="progressbar" aria-label={label} aria-valuenow={value === null ? undefined : percent}><span style={{ width: `${percent}%` }} /></div>;
}

/**
 * A button that submits a request and shows its error. With `confirmText`, it asks for confirmation first.
 * @param {{ action: () => Promise<unknown>, children: ComponentChildren, label?: string, confirmText?: string, isDanger?: boolean }} props
 */
export function ActionButton({ action, children, label, confirmText, isDanger }) {
  const [isConfirming, setConfirming] = useState(false);
  const { isBusy, problem, run } = useAction();
  const confirm = () => {
    setConfirming(false);
    run(action);
  };
  if (!useIsOperator()) return null;
  return (
    <>
      <button type="button" class={isDanger ? "small danger" : "small"} aria-label={label} disabled={isBusy} onClick={() => (confirmText ? setConfirming(true) : confirm())}>
        {isBusy ? "Please wait…" : children}
      </button>
      {confirmText && isConfirming && (
        <Dialog title={typeof children === "string" ? `${children}?` : "Are you sure?"} onClose={() => setConfirming(false)}>
          <p>{confirmText}</p>
          <button type="button" class={isDanger ? "main destructive" : "main"} onClick={confirm}>{children}</button>
          <button type="button" class="main soft" autofocus onClick={() => setConfirming(false)}>No</button>
        </Dialog>
      )}
      <ErrorMessage text={problem} />
    </>
  );
}

/**
 * A modal dialog. Escape closes it.
 * @param {{ title: string, onClose: () => void, isWide?: boolean, children: ComponentChildren }} props
 */
export function Dialog({ title, onClose, isWide, children }) {
  const dialogRef = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useEffect(() => {
    const before = document.activeElement;
    dialogRef.current?.showModal();
    return () => before instanceof HTMLElement && before.focus();
  }, []);
  return (
    <dialog ref={dialogRef} class={isWide ? "wide" : ""} aria-label={title} onClose={onClose}>
      <h2>{title}</h2>
      {children}
    </dialog>
  );
}

/**
 * A button that shows more items of a truncated list.
 * @param {{ shown: number, total: number, noun: string, onMore: () => void }} props
 */
export const ShowMore = ({ shown, total, noun, onMore }) => (total > shown ? <button type="button" class="row" onClick={onMore}>{`Show more (${pluralize(total, noun)} in total)`}</button> : null);

/**
 * Load a paginated list, and render its pagination controls if it has more than one page.
 * @param {string} list such as `tasks` @param {Record<string, string>} filters empty values match everything
 * @param {number} size @param {ChangeFilter} isRelevant
 * @returns {{ resource: Resource<Page<any>>, pages: ComponentChildren }}
 */
export function usePagination(list, filters, size, isRelevant) {
  const path = `${list}?${new URLSearchParams({ ...filters, limit: String(size) })}`;
  const [position, setPosition] = useState({ path, before: /** @type {string[]} */ ([]) });
  const before = position.path === path ? position.before : [];
  const resource = useResource(before.length > 0 ? `${path}&after=${encodeURIComponent(before[before.length - 1])}` : path, isRelevant);
  const { items = [], total = 0, next = null } = resource.data ?? {};
  const first = before.length * size + 1;
  const pages = (before.length > 0 || next !== null) && (
    <div class="pages row">
      <button type="button" class="small" disabled={before.length === 0} onClick={() => setPosition({ path, before: before.slice(0, -1) })}>Previous</button>
      <span>{`${first.toLocaleString("en")} to ${(first + items.length - 1).toLocaleString("en")} of ${total.toLocaleString("en")}`}</span>
      <button type="button" class="small" disabled={next === null} onClick={() => setPosition({ path, before: [...before, next] })}>Next</button>
    </div>
  );
  return { resource, pages };
}
