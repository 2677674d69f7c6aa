// Changes: who changed what, the outcome, the diff, and revert.

import { useState } from "preact/hooks";
import type { Change, Changes as Answer, Differences, ReleaseResult, Undo } from "./answers";
import { type Refusal, useAnswer, withQuery } from "./api";
import { Apply, type Plan, type Write } from "./apply";
import { Difference, matching, Missing, nameOf, Title } from "./parts";
import { postRelease, transactionOf } from "./plans";
import { useRights } from "./rights";
import { amend, every, link, linkTo, route } from "./route";
import { clock, day, when } from "./words";

const recreated = "This re-creates the manifest only. It does not restore volume data or the objects that were deleted with it.";

const before = (at: string) => new Date(Date.parse(at) - 1).toISOString();

/** scoped applies the namespace filter to a console resource. */
const scoped = (resource: string) => (route.value.namespace ? `namespaces/${encodeURIComponent(route.value.namespace)}/${resource}` : resource);

function writeOf({ method, path, body }: Undo): Write {
  const object = method === "POST" ? `${path}/${encodeURIComponent(body!.metadata!.name!)}` : path;
  return { method, path, object, body, type: method === "PATCH" ? "application/merge-patch+json" : undefined };
}

/** labelOf names what reverting a change does: to revert a creation is to delete. */
const labelOf = ({ undo, undoRequest }: Change) =>
  undoRequest?.label ?? (undo!.method === "DELETE" ? "Delete" : undo!.method === "POST" ? "Re-create" : "Revert");
const titleOf = (c: Change) => `${labelOf(c)} ${c.about.kind} ${nameOf(c.about)}`;

/** planOf has the undo API plan and commit, as `peer undo` does. The plain request then serves only for the diff and the list of lost data. */
export async function planOf({ undo, undoRequest }: Pick<Change, "undo" | "undoRequest">): Promise<Plan> {
  const plainly = () => ({ writes: [writeOf(undo!)], notice: undo!.method === "POST" ? recreated : undefined });
  if (!undoRequest) return plainly();
  let plan: ReleaseResult;
  try {
    plan = await postRelease(undoRequest.path, undoRequest.body, true);
  } catch (error) {
    const { code, message } = error as Refusal;
    if (undo && code === 403 && message.includes('resource "undos"')) return plainly(); // a role from before the undo API
    throw error;
  }
  const writes = undo && undo.method !== "POST" && !plan.upToDate ? [writeOf(undo)] : [];
  // The dialog shows a warning for each such claim. One whose volume expires later is refused.
  const path = withQuery(undoRequest.path, { allowEmpty: plan.emptyClaims?.length ? "true" : "" });
  return { writes, transaction: transactionOf(plan, (base) => postRelease(path, { ...undoRequest.body, base })) };
}

export function Changes() {
  const { at, query, namespace } = route.use();
  const until = query.until ?? at;
  const resource = withQuery(scoped("changes"), { releases: "true", details: "true", limit: "20", since: "3650d", until });
  const asked = useAnswer<Answer>(resource, until ? 0 : every(3000), namespace ?? "");
  const [undoing, setUndoing] = useState<Change>();
  const { may } = useRights();
  const mayUndo = ({ undo, undoRequest }: Change) => (undoRequest && may("POST", undoRequest.path)) || (undo && may(undo.method, undo.path));
  if (query.since) return <Compared since={query.since} until={at} />;
  if (!asked.answer) return <Missing asked={asked} whole />;
  const { more, whole } = asked.answer;
  const items = matching(asked.answer.items, query.filter, (c) => c.title);
  const compare = (event: Event) => {
    event.preventDefault();
    const since = new FormData(event.currentTarget as HTMLFormElement).get("since") as string;
    location.assign(link(["changes"], { since: new Date(since).toISOString() }));
  };
  return (
    <>
      <Title text="Changes" lead="Who changed what, and the outcome in the next five minutes." />
      <form class="row" onSubmit={compare}>
        <label>Diff since <input name="since" type="datetime-local" step="1" required /></label>
        <button>Show diff</button>
        <label>Filter this page <input type="search" value={query.filter ?? ""} onInput={(e) => amend({ filter: e.currentTarget.value })} /></label>
      </form>
      {items.map((c, i) => (
        <div key={c.revision}>
          {(i === 0 || day(c.at) !== day(items[i - 1].at)) && <h2 class="day soft">{day(c.at)}</h2>}
          <article class="change">
            <time class="soft">{clock(c.at)}</time>
            <div>
              <h3>{c.title}</h3>
              {c.outcome && <ul class="then">{c.outcome.map((line) => <li class={line.sign}>{line.text}</li>)}</ul>}
              {c.difference && (c.undo?.method === "PATCH"
                ? <Difference text={c.difference} />
                : <details><summary>{c.about.kind === "Release" ? "Objects" : "Manifest"}</summary><Difference text={c.difference} /></details>)}
              <p class="row small">
                {c.irreversible && <span class="soft">{c.irreversible}</span>}
                {mayUndo(c) && !c.irreversible && !at && (
                  <button class={labelOf(c) === "Delete" ? "off" : undefined} aria-label={titleOf(c)} onClick={() => setUndoing(c)}>
                    {labelOf(c)}…
                  </button>
                )}
                {c.undo?.method !== "POST" && c.undoRequest?.label !== "Re-create" && <a href={linkTo(c.about)}>Open {c.about.name}</a>}
                <a href={link(["now"], { at: before(c.at) })}>View the cluster before this change</a>
              </p>
            </div>
          </article>
        </div>
      ))}
      <p class="end row soft">
        {more ? <button onClick={() => amend({ until: before(asked.answer!.items.at(-1)!.at) })}>Older changes</button>
          : `History starts at ${when(whole)}.`}
        {query.until && <button onClick={() => amend({ until: undefined })}>Newest changes</button>}
      </p>
      {undoing && <Apply title={titleOf(undoing)} verb={labelOf(undoing)} plan={() => planOf(undoing)} close={() => setUndoing(undefined)} />}
    </>
  );
}

function Compared({ since, until }: { since: string; until?: string }) {
  const asked = useAnswer<Differences>(withQuery(scoped("differences"), { since, until }), 0);
  if (!asked.answer) return <Missing asked={asked} whole />;
  const others = Object.entries(asked.answer.others).map(([kind, n]) => `${kind} ${n}`).join(", ");
  const words = (moment: string) => (isNaN(Date.parse(moment)) ? moment : when(moment));
  return (
    <>
      <Title
        text={`Diff from ${when(asked.answer.since)} to ${until ? words(until) : "now"}`}
        lead={<>{asked.answer.note} {asked.answer.items.length === 0 && "No manifest changed."} {others && `Changed by controllers: ${others}.`}</>}
      />
      {asked.answer.items.map((item) => (
        <section>
          <h2>{item.about.kind} {nameOf(item.about)}: {item.is}{item.by && `, by ${item.by.join(", ")}`}</h2>
          {item.text && <Difference text={item.text} />}
        </section>
      ))}
      <p><a href={link(["changes"])}>All changes</a></p>
    </>
  );
}
