// Small parts that all sections are made of.

import { useEffect, useRef, useState } from "preact/hooks";

import { now } from "./live/api.js";
import { useClock, useData, useMayOrder, useOrder } from "./live/use.js";
import { address } from "./route.js";
import { ago, clockTime, lasting, several, versionName, versionOf } from "./words.js";

/** @import { ComponentChildren } from "preact" */
/** @import { Concerns } from "./live/use.js" */
/** @import { Listed, Read, Wait } from "./types.js" */

/**
 * What an address shows, below its title.
 * @param {{ title: string, above?: [string, string], aside?: ComponentChildren, children: ComponentChildren }} props
 *   above: name and address of what it is a part of
 */
export function View({ title, above, aside, children }) {
  useEffect(() => {
    document.title = `${title} · Roost`;
  }, [title]);
  return (
    <>
      <div class="title">
        <div>
          {above && <a href={above[1]}>{above[0]}</a>}
          <h1>{title}</h1>
        </div>
        <div class="acts">{aside}</div>
      </div>
      {children}
    </>
  );
}

/** A card with nothing but a sentence. @param {{ children: ComponentChildren }} props */
export const Empty = ({ children }) => <div class="card"><p class="row text">{children}</p></div>;

/** Stands for what has not been read, or says why it cannot be. @param {{ read: Read<unknown> }} props */
export function Unread({ read: { status, problem } }) {
  if (status === 404) return <Empty>Roost knows nothing of this name. It may be misspelt, or so old that it is forgotten.</Empty>;
  return <Empty>{status !== 0 && problem ? problem : "One moment…"}</Empty>;
}

/** A link to a thing, by its name unless it has a text. @param {{ to: (string | number)[], children?: ComponentChildren }} props */
export const Link = ({ to, children }) => <a href={address(...to)}>{children ?? to[1]}</a>;

/** @param {{ topic: string | null }} props */
export const VersionLink = ({ topic }) => (versionOf(topic).length > 0 ? <Link to={["models", ...versionOf(topic)]}>{versionName(topic)}</Link> : <>{topic}</>);

/** What follows the name of a device that waits. @param {Wait} wait */
export const waitText = ({ text, since }) => (since === null ? text : `${text} since ${clockTime(since, now())}`);

/** Names with their values; those without one are left out. @param {{ of: [string, ComponentChildren][], class?: string }} props */
export const Facts = ({ of, class: look = "pairs" }) => (
  <dl class={look}>{of.map(([name, value]) => (value ? <div key={name}><dt>{name}</dt><dd>{value}</dd></div> : null))}</dl>
);

/** A table that scrolls sideways by itself where the screen is too narrow. @param {{ label: string, children: ComponentChildren }} props */
export const Table = ({ label, children }) => <div class="scrolls" role="group" aria-label={label} tabIndex={0}><table>{children}</table></div>;

/** @param {{ names: string[] }} props */
export const Heads = ({ names }) => <thead><tr>{names.map((each) => <th key={each} scope="col">{each}</th>)}</tr></thead>;

/**
 * A part of the page with its heading.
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

/** How long ago something was, or how long it has been so, kept right. @param {{ at: number, isSpan?: boolean }} props */
export function Ago({ at, isSpan }) {
  const time = useClock(5000);
  return <time dateTime={new Date(at * 1000).toISOString()} title={new Date(at * 1000).toLocaleString()}>{isSpan ? lasting(time - at) : ago(at, time)}</time>;
}

/** A command to be typed, with a button that copies it. @param {{ text: string }} props */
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

/** A text in which commands stand between backticks. They may lack their arguments, so nothing copies them. @param {{ text: string }} props */
export function Prose({ text }) {
  return <>{text.split("`").map((each, n) => (n % 2 === 1 ? <span key={n} class="command"><code>{each}</code></span> : each))}</>;
}

/** Why something did not work. @param {{ text: string }} props */
export const Problem = ({ text }) => (text ? <p class="problem" role="alert"><Prose text={text} /></p> : null);

/** How much of something is done; null: nobody tells. @param {{ value: number | null, max: number, label: string }} props */
export function Meter({ value, max, label }) {
  const share = value === null ? 100 : Math.round(Math.min(100, (100 * value) / (max || 1)));
  return <div class="meter" role="progressbar" aria-label={label} aria-valuenow={value === null ? undefined : share}><span style={{ width: `${share}%` }} /></div>;
}

/**
 * A button that orders something, asks first if that cannot be undone, and says what was refused.
 * @param {{ act: () => Promise<unknown>, children: ComponentChildren, label?: string, sure?: string, isDanger?: boolean }} props
 */
export function OrderButton({ act, children, label, sure, isDanger }) {
  const [isAsking, setAsking] = useState(false);
  const { isBusy, problem, run } = useOrder();
  const go = () => {
    setAsking(false);
    run(act);
  };
  if (!useMayOrder()) return null;
  return (
    <>
      <button type="button" class={isDanger ? "small danger" : "small"} aria-label={label} disabled={isBusy} onClick={() => (sure ? setAsking(true) : go())}>
        {isBusy ? "One moment…" : children}
      </button>
      {sure && isAsking && (
        <Dialog title={typeof children === "string" ? `${children}?` : "Sure?"} onClose={() => setAsking(false)}>
          <p>{sure}</p>
          <button type="button" class={isDanger ? "main destructive" : "main"} onClick={go}>{children}</button>
          <button type="button" class="main soft" autofocus onClick={() => setAsking(false)}>No</button>
        </Dialog>
      )}
      <Problem text={problem} />
    </>
  );
}

/**
 * A window above the page; Escape closes it.
 * @param {{ title: string, onClose: () => void, isWide?: boolean, children: ComponentChildren }} props
 */
export function Dialog({ title, onClose, isWide, children }) {
  const place = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useEffect(() => {
    const before = document.activeElement;
    place.current?.showModal();
    return () => before instanceof HTMLElement && before.focus();
  }, []);
  return (
    <dialog ref={place} class={isWide ? "wide" : ""} aria-label={title} onClose={onClose}>
      <h2>{title}</h2>
      {children}
    </dialog>
  );
}

/**
 * The button below a list of which only the first are shown.
 * @param {{ shown: number, total: number, thing: string, onMore: () => void }} props
 */
export const More = ({ shown, total, thing, onMore }) => (total > shown ? <button type="button" class="row" onClick={onMore}>{`Show more of ${several(total, thing)}`}</button> : null);

/**
 * A list that is read a page at a time, and the buttons below it if it has more than one.
 * @param {string} list such as `tasks` @param {Record<string, string>} wanted what is empty leaves nothing out
 * @param {number} size @param {Concerns} concerns
 * @returns {{ read: Read<Listed<any>>, pages: ComponentChildren }}
 */
export function usePaged(list, wanted, size, concerns) {
  const path = `${list}?${new URLSearchParams({ ...wanted, limit: String(size) })}`;
  const [turned, turn] = useState({ path, before: /** @type {string[]} */ ([]) });
  const before = turned.path === path ? turned.before : [];
  const read = useData(before.length > 0 ? `${path}&after=${encodeURIComponent(before[before.length - 1])}` : path, concerns);
  const { items = [], total = 0, next = null } = read.data ?? {};
  const first = before.length * size + 1;
  const pages = (before.length > 0 || next !== null) && (
    <div class="pages row">
      <button type="button" class="small" disabled={before.length === 0} onClick={() => turn({ path, before: before.slice(0, -1) })}>Back</button>
      <span>{`${first.toLocaleString("en")} to ${(first + items.length - 1).toLocaleString("en")} of ${total.toLocaleString("en")}`}</span>
      <button type="button" class="small" disabled={next === null} onClick={() => turn({ path, before: [...before, next] })}>More</button>
    </div>
  );
  return { read, pages };
}
