// Components that several views share.

import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import type { Losses, Ref, Sign } from "./answers";
import type { Asked } from "./api";
import { link, linkTo, route } from "./route";
import { plain } from "./words";

export const meanings: Record<Sign, string> = { well: "ready", done: "completed", waits: "pending", away: "unreachable", fails: "failing" };

/** Mark shows a state. A problem of the severity warning has a shape of its own. */
export const Mark = ({ sign, label }: { sign: Sign; label?: string }) => (
  <i class={`mark ${label?.toLowerCase() === "warning" ? "warns" : sign}`} role="img" aria-label={label ?? meanings[sign]} />
);

/** Badge is a state as a shape and a word. */
export const Badge = ({ sign, word }: { sign: Sign | "warns"; word: string }) => (
  <span class={`badge ${sign}`}><i class={`mark ${sign}`} />{word}</span>
);

/** ImageName shortens the digest of an image. */
export const ImageName = ({ image }: { image: string }) => {
  const [name, digest] = image.split("@sha256:");
  return <span title={image}>{name}{digest && <><wbr />@{digest.slice(0, 8)}</>}</span>;
};

export const nameOf = (ref: Ref) => (ref.namespace ? `${ref.namespace}/${ref.name}` : ref.name);

/** capital turns an error message into a sentence. */
export const capital = (text: string) => text.charAt(0).toUpperCase() + text.slice(1).replace(/\.?$/, ".");

/** matching keeps the items whose text contains every word of a filter. */
export function matching<T>(items: T[], filter = "", text: (item: T) => string) {
  const words = filter.toLowerCase().split(/\s+/);
  return items.filter((item) => words.every((word) => text(item).toLowerCase().includes(word)));
}

/** Title is the heading of a view, and the title of the browser tab. */
export function Title({ text, lead }: { text: string; lead?: ComponentChildren }) {
  useEffect(() => void (document.title = `${text} · Shoal`), [text]);
  return (
    <>
      <h1>{text}</h1>
      {lead && <p class="lead">{lead}</p>}
    </>
  );
}

/** Missing replaces a response that is still loading or has failed. With whole it fills the view. */
export function Missing({ asked, whole, namespaced }: { asked: Asked<unknown>; whole?: boolean; namespaced?: boolean }) {
  const text = asked.error && capital(plain(asked.error.message));
  const hint = namespaced && asked.error?.code === 403 && !route.value.namespace && " Select a namespace that you have access to.";
  if (!whole) return <p class="soft">{text ?? "Loading…"}{hint}</p>;
  const heading = { 400: "Invalid request", 403: "Permission denied", 404: "Not found", 410: "No history for this time" };
  return (
    <>
      <Title text={asked.error ? (heading[asked.error.code as keyof typeof heading] ?? "No response") : "Loading…"} lead={text} />
      {asked.error && route.value.at && <p><a href={link(route.value.path, { at: undefined })}>Back to live</a></p>}
    </>
  );
}

/** Scrolling holds content that may be wider than a phone. */
export const Scrolling = ({ label, children }: { label: string; children: ComponentChildren }) => (
  <div class="scrolling" role="group" aria-label={label} tabIndex={0}>{children}</div>
);

type TableProps = { label: string; columns: string[]; empty?: string; children: ComponentChildren[] };

/** Table shows its rows, or the text empty if there are none. On a phone each row is a card, in which a cell has its column as a label. */
export function Table({ label, columns, empty = "None.", children }: TableProps) {
  const body = useRef<HTMLTableSectionElement>(null);
  useLayoutEffect(() => {
    for (const cell of body.current?.querySelectorAll("td") ?? []) {
      if (cell.dataset.label !== columns[cell.cellIndex]) cell.dataset.label = columns[cell.cellIndex];
    }
  });
  if (!children.length) return <p class="soft">{empty}</p>;
  return (
    <Scrolling label={label}>
      <table class="list">
        <thead><tr>{columns.map((name) => <th scope="col">{name}</th>)}</tr></thead>
        <tbody ref={body}>{children}</tbody>
      </table>
    </Scrolling>
  );
}

/** Difference shows a unified diff. */
export const Difference = ({ text }: { text: string }) => (
  <pre class="difference">
    {text.replace(/^@@.*@@\n(?=.)/, "").replace(/\n$/, "").split("\n").map((line) => {
      if (line.startsWith("+")) return <ins>{line}</ins>;
      if (line.startsWith("-")) return <del>{line}</del>;
      return <span>{/^@@ -/.test(line) ? "…" : line}</span>;
    })}
  </pre>
);

/** command matches a command in back quotes, or from a colon to the end of its sentence. "peer" is also a noun. */
const program = String.raw`(?:sudo )?(?:peer|kubectl) (?!(?:\S+ )?(?:is|has|was|does|cannot)\b)`;
const command = new RegExp(String.raw`\x60(${program}[^\x60]*)\x60|(?<=: )(${program}.*?)(?=(?<=\S)\.(?: [A-Z]|$)|; |, or |$)`);

/** Prose is a message whose commands are set as code. One that deletes is a last resort, so it is not highlighted. */
export const Prose = ({ text = "" }: { text?: string }) => (
  <>{text.split(command).map((part, i) => (i % 3 && part ? <code class={/^\w+ delete /.test(part) ? "quiet" : undefined}>{part}</code> : part))}</>
);

/** Fix links to the object that has to be changed, if that is another than the one with the problem. */
export function Fix({ fix, about }: { fix?: Ref; about?: Ref }) {
  if (!fix || route.value.at || (fix.kind === about?.kind && nameOf(fix) === nameOf(about))) return null;
  return <a href={linkTo(fix, { tab: "edit" })}>Open {fix.kind} {nameOf(fix)}</a>;
}

/** ManualLink opens a section of the manual, given as TOPIC#ANCHOR, which the binary serves. */
export const ManualLink = ({ section }: { section?: string }) =>
  section ? <a class="more" href={`manual/${section}`} target="_blank">Read in the manual</a> : null;

/** LossList shows the data that an action destroys. */
export function LossList({ losses: { items, kept, keptFor, objects, unknown } }: { losses: Omit<Losses, "confirm"> }) {
  const others = Object.entries(objects ?? {}).map(([kind, n]) => `${n} ${kind}`).join(", ");
  return (
    <>
      {(items.length > 0 || unknown) && (
        <div class="strip danger">
          <strong>{items.length ? "This data will be lost" : "Data may be lost"}</strong>
          <ul class="losses">
            {items.map((loss) => <li>{plain(loss)}</li>)}
            {unknown && <li>The list may be incomplete: {plain(unknown)}.</li>}
          </ul>
        </div>
      )}
      {kept && (
        <div class="strip">
          <strong>This data is kept for {keptFor}, and then lost</strong>
          <ul class="losses">{kept.map((loss) => <li>{plain(loss)}</li>)}</ul>
          <p>Until then, an undo of the deletion restores it. A full disk can end that time early.</p>
        </div>
      )}
      {others && <p>Also deleted: {plain(others)}.</p>}
    </>
  );
}

type ConfirmProps = {
  name?: string; verb: string; danger?: unknown; busy?: boolean; act: () => void; cancel: () => void; children?: ComponentChildren;
};

/** Confirm is the button row of a dialog. With a name, the action is disabled until that name is typed. Without a verb there is no action. */
export function Confirm({ name, verb, danger, busy, act, cancel, children }: ConfirmProps) {
  const [typed, setTyped] = useState("");
  const disabled = Boolean(busy || !verb || (name && typed.trim() !== name));
  const submit = (event: Event) => {
    event.preventDefault();
    if (!disabled) act();
  };
  return (
    <form onSubmit={submit}>
      {name && (
        <label class="field">
          Type <code>{plain(name)}</code> to confirm <input autocomplete="off" spellcheck={false} onInput={(e) => setTyped(e.currentTarget.value)} />
        </label>
      )}
      <p class="row">
        <button type="button" onClick={cancel}>{verb ? "Cancel" : "Close"}</button>
        {children}
        {verb && <button class={danger || name ? "danger" : "main"} aria-disabled={disabled}>{verb}</button>}
      </p>
    </form>
  );
}

/** Dialog is modal for as long as it is rendered. Without close it cannot be dismissed. */
export function Dialog({ title, close, children }: { title: string; close?: () => void; children: ComponentChildren }) {
  const dialog = useRef<HTMLDialogElement>(null);
  // The browser restores the focus in close(). A passive effect would run a frame later, or seconds later in a background tab, and take the
  // focus from wherever the user has moved it by then.
  useLayoutEffect(() => {
    const opened = dialog.current!;
    opened.showModal();
    return () => opened.close();
  }, []);
  // A step may remove the control that has the focus.
  useLayoutEffect(() => {
    if (document.activeElement === document.body) dialog.current!.querySelector<HTMLElement>("input, button:enabled")?.focus();
  });
  const dismissed = ({ currentTarget }: Event) => {
    const closed = currentTarget as HTMLDialogElement;
    if (closed.isConnected) close ? close() : closed.showModal();
  };
  return (
    <dialog ref={dialog} aria-label={title} onClose={dismissed}>
      <h2>{title}</h2>
      {children}
    </dialog>
  );
}
