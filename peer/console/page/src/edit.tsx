// The manifest editor, and the Create view. The tab keeps a draft until it is applied, also across a login.

import { useEffect, useState } from "preact/hooks";
import type { Example, List } from "./answers";
import { answers, type Asked, poll, type Refusal, request, useAnswer } from "./api";
import { Apply, type Plan, readYAML, type Write } from "./apply";
import { authored, compare, merge, written } from "./lines";
import { Examples } from "./now";
import { Missing, Title } from "./parts";
import { useRights } from "./rights";
import { link, route } from "./route";

type Manifest = { apiVersion: string; kind: string; metadata: { name: string; namespace?: string } };

async function parse(text: string): Promise<Manifest[]> {
  return (await (await request(answers + "manifests", { method: "POST", body: text })).json()).items;
}

/** Draft is the edited text, and the text that the editing began with. */
type Draft = { text: string; base: string };

type Props = { id: string; text: string; plan: (draft: Draft) => Promise<Plan>; reload?: () => Promise<void>; applied?: () => void };

function Editor({ id, text, plan, reload, applied }: Props) {
  const key = `edit ${id}`;
  const [draft, setDraft] = useState<Draft | null>(() => JSON.parse(sessionStorage.getItem(key) ?? "null"));
  const [previewing, setPreviewing] = useState(false);
  const [status, setStatus] = useState("");
  const keep = (next: Draft | null) => {
    setDraft(next);
    setStatus("");
    next ? sessionStorage.setItem(key, JSON.stringify(next)) : sessionStorage.removeItem(key);
  };
  const discard = async () => {
    await reload?.().catch(() => {}); // the next preview merges whatever is newer
    keep(null);
  };
  const close = async (done: boolean) => {
    if (done) await discard();
    setPreviewing(false);
    if (!done) return;
    setStatus("Applied.");
    applied?.();
  };
  const shown = draft ?? { text, base: text };
  return (
    <section>
      <textarea
        aria-label="Manifest" rows={24} spellcheck={false} wrap="off" value={shown.text}
        onInput={(e) => keep({ ...shown, text: e.currentTarget.value })}
      />
      <p class="row">
        <button class="main" onClick={() => setPreviewing(true)}>Preview changes</button>
        {draft && <button onClick={discard}>Discard edits</button>}
        <span role="status">{status}</span>
      </p>
      {previewing && <Apply title="Preview changes" plan={() => plan(shown)} close={close} />}
    </section>
  );
}

/** planEdit merges a draft with the changes that others have made since the editing began, and reports those changes. */
async function planEdit(path: string, { text, base }: Draft): Promise<Plan> {
  const now = written(await readYAML(path));
  const merged = now === base ? { text, conflict: false } : merge(base, text, now);
  const objects = await parse(merged.text);
  if (objects.length > 1) throw new Error("this editor holds one object: use Create for others");
  const concurrent = compare(authored(base), authored(now));
  const overwrites = merged.conflict && Boolean(concurrent);
  const notice = overwrites
    ? "Conflict: someone else has changed the same lines since you began to edit. Your version would overwrite that change."
    : concurrent && "Someone else has changed this object since you began to edit. That change is kept, and your edits are applied on top.";
  return { writes: [{ method: "PUT", path, object: path, body: objects[0], over: now }], notice, concurrent, overwrites };
}

export function Edit({ path }: { path: string }) {
  const [asked, set] = useState<Asked<string>>({});
  const read = async () => set({ answer: written(await readYAML(path)) });
  useEffect(() => poll(0, read, (error) => set({ error })), [path]);
  const editable = useRights().may("PUT", path);
  if (asked.answer === undefined || editable === undefined) return <Missing asked={asked} />;
  if (!editable) return <textarea aria-label="Manifest" rows={24} spellcheck={false} wrap="off" readOnly value={asked.answer} />;
  return <Editor id={path} text={asked.answer} plan={(draft) => planEdit(path, draft)} reload={read} />;
}

/** validate checks an object for a new namespace by a dry run in the namespace default, whose objects, policies and quotas do not count. */
async function validate(collection: string, object: Manifest) {
  const body = JSON.stringify({ ...object, metadata: { ...object.metadata, namespace: "default" } });
  const init = { method: "POST", headers: { "Content-Type": "application/json" }, body };
  await request(`${collection}?dryRun=All&fieldValidation=Strict`, init).catch((error: Refusal) => {
    if (error.code === 0 || error.code === 400 || error.code >= 500 || (error.code === 422 && error.namesField)) throw error;
  });
}

/** planCreate is a server-side apply of each object of a text. Objects without a namespace go to the given one. */
async function planCreate(text: string, namespace: string): Promise<Plan> {
  const objects = await parse(text);
  const writes: Write[] = [];
  for (const body of objects) {
    const group = (body.apiVersion.includes("/") ? "/apis/" : "/api/") + body.apiVersion.split("/").map(encodeURIComponent).join("/");
    const { resources } = await (await request(group)).json();
    const resource = resources?.find((r: { name: string; kind: string }) => r.kind === body.kind && !r.name.includes("/"));
    if (!resource) throw new Error(`the cluster has no kind ${body.kind} in ${body.apiVersion}`);
    const within = resource.namespaced ? (body.metadata.namespace ?? namespace) : "";
    const path = `${group}${within && `/namespaces/${encodeURIComponent(within)}`}/${resource.name}/${encodeURIComponent(body.metadata.name)}`;
    const included = objects.some((o) => o.kind === "Namespace" && o.metadata.name === within);
    const untried = included && (await readYAML(`/api/v1/namespaces/${encodeURIComponent(within)}`).then(() => false, () => true));
    if (untried) await validate(`${group}/namespaces/default/${resource.name}`, body);
    writes.push({ method: "PATCH", path, object: path, type: "application/apply-patch+yaml", body, untried });
  }
  return { writes };
}

export function Create() {
  const { query, namespace: selected } = route.use();
  const examples = useAnswer<List<Example>>("examples", 0);
  const example = examples.answer?.items.find((one) => one.name === query.example);
  const [namespace, setNamespace] = useState(selected ?? "default");
  // An editor that appeared before its example would turn the first keystroke into a draft without the example.
  if (!examples.answer && !examples.error) return <Missing asked={examples} whole />;
  const lead = <>Paste or type a Kubernetes manifest. You see a diff before anything is applied. Deploy a Compose file with <code>peer up</code>.</>;
  return (
    <>
      <Title text={example ? `Create: ${example.title}` : "Create"} lead={lead} />
      <p class="row">
        <label>Target namespace <input value={namespace} onInput={(e) => setNamespace(e.currentTarget.value.trim())} /></label>
        <Examples examples={examples.answer?.items} />
      </p>
      <Editor
        key={query.example} id={`new ${query.example}`} text={example?.manifest ?? ""}
        plan={({ text }) => planCreate(text, namespace || "default")} applied={() => location.assign(link(["now"]))}
      />
    </>
  );
}
