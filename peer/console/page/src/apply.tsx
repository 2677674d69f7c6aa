// Every write is previewed first: a server-side dry run gives the diff, and the peer lists the data that the write would destroy.

import { useEffect, useState } from "preact/hooks";
import type { Losses, Ref } from "./answers";
import { answers, type Refusal, request, withQuery } from "./api";
import { compare, written } from "./lines";
import { Confirm, Dialog, Difference, LossList } from "./parts";
import { messageOf, plain } from "./words";
import { useWork, WorkStatus } from "./work";

export type Write = {
  method: string; path: string; type?: string; body?: { metadata?: object; spec?: object };
  /** object is the path of the object that is written. */
  object: string;
  /** untried skips the dry run, for an object whose namespace does not exist yet. The plan has validated it elsewhere. */
  untried?: boolean;
  /** over is the manifest that the body was derived from. The write is valid for no other version. */
  over?: string;
  /** scales is the object whose scale subresource is written. */
  scales?: Pick<Ref, "kind" | "group">;
};

/** Plan is a set of writes. concurrent is a diff of someone else's change, and overwrites says that the writes undo part of it. */
export type Plan = { writes: Write[]; notice?: string; concurrent?: string; overwrites?: boolean; transaction?: Transaction };

/** Transaction is a plan of the server, which is committed in place of the writes. commit returns new warnings, and is absent if nothing changes. */
export type Transaction = {
  summary?: string; steps: { text: string; details: string[] }[]; warnings: string[]; commit?: () => Promise<string[]>;
};

export const mergePatch = (path: string, body: Write["body"]): Write =>
  ({ method: "PATCH", path, object: path, type: "application/merge-patch+json", body });

export async function readYAML(path: string) {
  return (await request(path, { headers: { Accept: "application/yaml" } })).text();
}

const current = (path: string) => readYAML(path).catch((error: Refusal) => (error.code === 404 ? "" : Promise.reject(error)));

/** send writes over the given version of the object, and over no later one. */
async function send({ method, path, type, body }: Write, over: string, dry: boolean) {
  const resourceVersion = /^ {2}resourceVersion: "(\d+)"/m.exec(over)?.[1];
  const headers = { Accept: "application/yaml", "Content-Type": type ?? "application/json" };
  if (method === "DELETE") {
    // With a body the API ignores the query. Without Background it orphans the pods of a Job.
    const options = { dryRun: dry ? ["All"] : [], propagationPolicy: "Background", preconditions: { resourceVersion } };
    await request(path, { method, headers, body: JSON.stringify(options) });
    return "";
  }
  const query = { dryRun: dry ? "All" : "", fieldManager: "shoal-ui", fieldValidation: "Strict", force: type?.includes("apply") ? "true" : "" };
  const versioned = { ...body, metadata: { ...body?.metadata, resourceVersion } };
  return (await request(withQuery(path, query), { method, headers, body: JSON.stringify(versioned) })).text();
}

const maxConflicts = 10;

/** perform reads and writes the object, and retries after a status update. It returns null if the manifest is not the expected one. */
async function perform(write: Write, dry: boolean, expected?: string) {
  for (let tries = 0; ; tries++) {
    const now = await current(write.object);
    if (expected !== undefined && written(now) !== expected) return null;
    try {
      return { before: written(now), after: written(await send(write, now, dry)) };
    } catch (error) {
      if ((error as Refusal).code !== 409 || write.method === "POST" || tries === maxConflicts) throw error;
    }
  }
}

/** lossesOf never reports a failure as "nothing is lost". */
async function lossesOf(before: string, after: string, scales: Write["scales"]): Promise<Losses> {
  try {
    return await (await request(answers + "manifests/losses", { method: "POST", body: JSON.stringify({ before, after, ...scales }) })).json();
  } catch (error) {
    return { items: [], unknown: messageOf(error), confirm: true };
  }
}

type Previewed = { write: Write; before: string; after: string; losses?: Losses };
type Preview = Plan & { changes: Previewed[] };

async function preview(plan: () => Promise<Plan>, tries = 0): Promise<Preview> {
  const planned = await plan();
  const changes: Previewed[] = [];
  for (const write of planned.writes) {
    const result = write.untried ? { before: "", after: JSON.stringify(write.body, null, 2) } : await perform(write, true, write.over);
    if (!result && tries === maxConflicts) throw new Error("the object changes too often to be edited here");
    if (!result) return preview(plan, tries + 1);
    const { before, after } = result;
    if (before !== after) changes.push({ write, before, after, losses: before ? await lossesOf(before, after, write.scales) : undefined });
  }
  return { ...planned, changes };
}

const segments = ({ object, scales }: Write) => object.split("/").slice(scales ? -3 : -2).slice(0, 2).map(decodeURIComponent);
const lost = (changes: Previewed[]) => changes.flatMap(({ losses }) => [...(losses?.items ?? []), ...(losses?.kept ?? [])]);

/** outdated ends the release API's refusal of a plan. */
const outdated = /run the command again to see a new plan/;
const changed = "the object has changed since the preview: this is the new diff";

type Props = { title: string; verb?: string; plan: () => Promise<Plan>; close: (applied: boolean) => void };

/** Apply previews a plan and executes it on request. A plan that deletes an object or destroys data needs the object's name typed. */
export function Apply({ title, verb = "Apply", plan, close }: Props) {
  const [shown, setShown] = useState<Preview>();
  const { busy, problem, attempt } = useWork();
  const load = async () => setShown(await preview(plan));
  useEffect(() => void attempt(load), []);
  const changes = shown?.changes ?? [];
  const transaction = shown?.transaction;
  const pending = transaction ? Boolean(transaction.commit) : changes.length > 0;
  const apply = async () => {
    // A namespace can gain a volume while its own manifest stays the same.
    const recheck = async (c: Previewed) => (c.losses?.confirm ? { ...c, losses: await lossesOf(c.before, c.after, c.write.scales) } : c);
    const again = await Promise.all(changes.map(recheck));
    if (lost(again).some((item) => !lost(changes).includes(item))) {
      setShown({ ...shown!, changes: again });
      throw new Error("the list of lost data has changed since the preview: check it again");
    }
    if (transaction) {
      const warnings = await transaction.commit!().catch(async (error: Refusal) => {
        if (error.code !== 409 || !outdated.test(error.message)) throw error;
        setShown(undefined); // the old plan must not stay if the new one is refused
        await load();
        throw new Error(error.message.replace(outdated, "this is the new plan"));
      });
      if (!warnings.length) return close(true);
      setShown({ writes: [], changes: [], transaction: { steps: [], warnings } });
      throw new Error("applied, with new warnings");
    }
    for (const [i, { write, before }] of changes.entries()) {
      const failure = await perform(write, false, before).then((done) => (done ? "" : changed), messageOf);
      if (!failure) continue;
      // The objects are written one by one. What is written must leave the preview, also if there is no new one.
      const applied = changes.slice(0, i).map((change) => segments(change.write).join("/"));
      if (i > 0) setShown({ ...shown!, changes: changes.slice(i) });
      if (failure === changed) await load();
      throw new Error(i > 0 ? `only a part was applied, and it stays: ${plain(applied.join(", "))}. The rest was not: ${failure}` : failure);
    }
    close(true);
  };
  const deletes = changes.some(({ after }) => !after);
  const guarded = changes.filter(({ losses }) => losses?.confirm).map(({ write }) => segments(write)[1]);
  return (
    <Dialog title={title} close={() => close(false)}>
      <WorkStatus problem={problem} text={busy || !shown ? "Working…" : pending ? "Preview: nothing has changed yet." : "No changes to apply."} />
      {shown?.notice && <p class="strip">{shown.notice}</p>}
      {transaction?.summary && <p>{plain(transaction.summary)}</p>}
      {Boolean(transaction?.steps.length) && (
        <ul class="tasks">
          {transaction!.steps.map(({ text, details }) => <li>{plain(text)}{details.map((line) => <p class="below soft">{plain(line)}</p>)}</li>)}
        </ul>
      )}
      {transaction?.warnings.map((warning) => <p class="strip">Warning: {plain(warning)}</p>)}
      {shown?.concurrent && <div><h3>Changed by someone else</h3><Difference text={plain(shown.concurrent)} /></div>}
      {changes.map(({ write, before, after, losses }) => (
        <div key={write.object}>
          <h3>{plain(segments(write).join("/"))}: {!before ? "will be created" : after ? "will be changed" : "will be deleted"}</h3>
          {losses && <LossList losses={losses} />}
          {after
            ? <Difference text={plain(compare(before, after))} />
            : !write.object.includes("/secrets/") && <details><summary>Manifest</summary><Difference text={plain(compare(before, ""))} /></details>}
        </div>
      ))}
      <Confirm
        name={guarded.join(" ")} verb={pending ? (deletes ? "Delete" : shown?.overwrites ? "Overwrite" : verb) : ""} busy={busy}
        danger={deletes || shown?.overwrites || lost(changes).length}
        act={() => attempt(apply)} cancel={() => close(false)}
      >
        {!shown && problem && <button type="button" onClick={() => attempt(load)}>Retry</button>}
      </Confirm>
    </Dialog>
  );
}
