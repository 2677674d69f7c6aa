// The stored variables of a release: `peer env`, through the release API. A value is fetched only on request, because the screen may be shared.

import { useState } from "preact/hooks";
import type { App, ReleaseResult, Variable, Variables as Listing } from "./answers";
import { request, useJSON, withQuery } from "./api";
import { Apply, type Plan } from "./apply";
import { Badge, capital, Confirm, Dialog, ManualLink, Missing, Prose, Table } from "./parts";
import { postRelease, transactionOf } from "./plans";
import { count, plain } from "./words";
import { useWork, WorkStatus } from "./work";

type Values = Record<string, string>;

/** deployPlan stores some values, and deploys them with all pending ones, in one transaction. */
async function deployPlan(path: string, set: Values): Promise<Plan> {
  const body = { variables: { set, deploy: true } };
  const id = crypto.randomUUID();
  let plan = await postRelease(path, body, true);
  // The stored value may differ from the deployed one, and is then still to be replaced.
  if (plan.upToDate && Object.keys(set).length) plan = { ...plan, upToDate: false, summary: "The services have this value. It is only stored." };
  return { writes: [], transaction: transactionOf(plan, (base) => postRelease(path, { ...body, base, id })) };
}

function Value({ path, name }: { path: string; name: string }) {
  const [value, setValue] = useState<string>();
  const { problem, attempt } = useWork();
  const show = async () => {
    const { variables }: Listing = await (await request(withQuery(path, { variables: "true", value: name }))).json();
    const found = variables?.find((one) => one.name === name)?.value;
    if (found === undefined) throw new Error("the variable has no stored value");
    setValue(found);
  };
  const verb = value === undefined ? "Show" : "Hide";
  return (
    <>
      {value !== undefined && (value ? <pre class="revealed"><bdi>{plain(value)}</bdi></pre> : <span class="soft">empty </span>)}
      <button class="link" aria-label={`${verb} value of ${name}`} onClick={() => (value === undefined ? attempt(show) : setValue(undefined))}>
        {verb} value
      </button>
      {problem && <p class="fails" role="alert">{problem}</p>}
    </>
  );
}

type DialogProps = { path: string; name: string; close: (result?: ReleaseResult) => void };

/** withoutEnter drops the line ends after a value of one line. A value of several lines, such as a private key, keeps its own. */
const withoutEnter = (value: string) => /^([^\n]*)\n+$/.exec(value)?.[1] ?? value;

/** SetVariable expands nothing in the value, which may have several lines. Without a name it adds a variable that is not among the stored. */
function SetVariable({ path, name: given, stored, close }: DialogProps & { stored: string[] }) {
  const { busy, problem, attempt } = useWork();
  const [name, setName] = useState(given);
  const [value, setValue] = useState("");
  const [previewing, setPreviewing] = useState(false);
  const [emptyIsMeant, setEmptyIsMeant] = useState(false);
  const set = { [name.trim()]: withoutEnter(value) };
  const empty = !withoutEnter(value);
  const taken = !given && stored.includes(name.trim()) ? `${name.trim()} is stored already: use Change to replace its value.` : "";
  const blocked = Boolean(busy || !name.trim() || taken || (empty && !emptyIsMeant));
  const store = async () => close(await postRelease(path, { variables: { set } }));
  if (previewing) {
    const closed = (applied: boolean) => (applied ? close({ summary: `Applied the new value of ${name}.` }) : setPreviewing(false));
    return <Apply title={`Set ${plain(name)}`} verb="Deploy" plan={() => deployPlan(path, set)} close={closed} />;
  }
  return (
    <Dialog title={given ? `Change ${given}` : "Add a variable"} close={() => close()}>
      <WorkStatus problem={taken || problem} text="Preview the deployment, or only store the value for the next one." />
      {!given && (
        <label class="field">
          Name <input autocomplete="off" spellcheck={false} value={name} onInput={(e) => setName(e.currentTarget.value)} />
        </label>
      )}
      <label class="field">
        New value, without quotes
        <textarea rows={3} autocomplete="off" spellcheck={false} value={value} onInput={(e) => setValue(e.currentTarget.value)} />
      </label>
      {empty && (
        <label>
          <input type="checkbox" checked={emptyIsMeant} onChange={(e) => setEmptyIsMeant(e.currentTarget.checked)} />{" "}
          Use an empty value{given && ". The stored one will be lost"}
        </label>
      )}
      <Confirm verb="Preview" busy={blocked} act={() => setPreviewing(true)} cancel={() => close()}>
        <button type="button" disabled={blocked} onClick={() => attempt(store)}>Store only</button>
      </Confirm>
    </Dialog>
  );
}

function RemoveVariable({ path, name, close }: DialogProps) {
  const { busy, problem, attempt } = useWork();
  const remove = async () => close(await postRelease(path, { variables: { unset: [name] } }));
  return (
    <Dialog title={`Remove ${name}`} close={() => close()}>
      <WorkStatus problem={problem} text="The stored value will be lost. Services keep the deployed value until the next `peer up`." />
      <Confirm name={name} verb="Remove" busy={busy} act={() => attempt(remove)} cancel={() => close()} />
    </Dialog>
  );
}

function ResetVariable({ path, name, close }: DialogProps) {
  const { busy, problem, attempt } = useWork();
  const reset = async () => close(await postRelease(path, { variables: { reset: [name] } }));
  return (
    <Dialog title={`Reset ${name}`} close={() => close()}>
      <WorkStatus problem={problem} text="The stored value will be lost, and the deployed one takes its place. No service restarts." />
      <Confirm name={name} verb="Reset" busy={busy} act={() => attempt(reset)} cancel={() => close()} />
    </Dialog>
  );
}

function State({ variable: { pending, rolledBack, fixed, services } }: { variable: Variable }) {
  if (!pending && !fixed && !services) return <Badge sign="done" word="Stored" />;
  return (
    <>
      {pending ? <Badge sign="waits" word="Not deployed" /> : <Badge sign="well" word="Deployed" />}
      {rolledBack && <p class="soft small">This value was rolled back. Change it, or reset it to the deployed one.</p>}
      {fixed && <p class="soft small">Only <code>peer up</code> deploys a change, because of {fixed.join(", ")}.</p>}
    </>
  );
}

export function Variables({ app, stale }: { app: App; stale: boolean }) {
  const path = `/apis/release.shoal.io/v1/namespaces/${encodeURIComponent(app.namespace)}/releases/${encodeURIComponent(app.name)}`;
  const [dialog, setDialog] = useState<{ verb: "set" | "reset" | "remove" | "apply"; name: string }>();
  const [{ result, writes }, setLast] = useState<{ result?: ReleaseResult; writes: number }>({ writes: 0 });
  // The fragment loads the list again after a write.
  const asked = useJSON<Listing>(`${path}?variables=true#${writes}`, 5000, { same: path });
  if (!asked.answer) return <section><Missing asked={asked} /></section>;
  const { unknown, warnings = [] } = asked.answer;
  const variables = asked.answer.variables ?? [];
  const pending = variables.filter((v) => v.pending && !v.rolledBack).length;
  const close = (written?: ReleaseResult) => {
    setDialog(undefined);
    if (written) setLast({ result: written, writes: writes + 1 });
  };
  const notes = new Set([unknown ?? [], warnings, result?.warnings?.map(plain) ?? []].flat());
  return (
    <section>
      <div class="heading">
        <h2>Stored variables</h2>
        {!stale && (
          <div class="row actions">
            {pending > 0 && !unknown && (
              <button class="main" onClick={() => setDialog({ verb: "apply", name: "" })}>Apply {count(pending, "change")}…</button>
            )}
            <button onClick={() => setDialog({ verb: "set", name: "" })}>Add a variable…</button>
          </div>
        )}
      </div>
      <p class="soft">
        Variables that are only in your files are not listed: <code>peer env import .env</code> stores them.{" "}
        <ManualLink section="stages#store-variables" />
      </p>
      <div role="status">
        {result?.summary && <p><Prose text={capital(plain(result.summary))} /></p>}
        {[...notes].map((note) => <p class="strip"><Prose text={capital(note)} /></p>)}
      </div>
      <Table label="Variables" columns={["Name", "State", "Used by", "Value", ...(stale ? [] : ["Actions"])]} empty="No variables are stored.">
        {variables.map((v) => (
          <tr key={v.name}>
            <th scope="row"><code>{v.name}</code></th>
            <td class="value"><State variable={v} /></td>
            <td>{v.services?.join(", ")}</td>
            <td class="value"><Value key={writes} path={path} name={v.name} /></td>
            {!stale && (
              <td>
                <div class="row">
                  <button aria-label={`Change ${v.name}`} onClick={() => setDialog({ verb: "set", name: v.name })}>Change…</button>
                  {v.pending && (
                    <button aria-label={`Reset ${v.name}`} onClick={() => setDialog({ verb: "reset", name: v.name })}>Reset…</button>
                  )}
                  <button aria-label={`Remove ${v.name}`} onClick={() => setDialog({ verb: "remove", name: v.name })}>Remove…</button>
                </div>
              </td>
            )}
          </tr>
        ))}
      </Table>
      {dialog?.verb === "set" && <SetVariable path={path} name={dialog.name} stored={variables.map((v) => v.name)} close={close} />}
      {dialog?.verb === "reset" && <ResetVariable path={path} name={dialog.name} close={close} />}
      {dialog?.verb === "remove" && <RemoveVariable path={path} name={dialog.name} close={close} />}
      {dialog?.verb === "apply" && (
        <Apply
          title={`Apply the variables of ${app.name}`} verb="Deploy" plan={() => deployPlan(path, {})}
          close={(applied) => close(applied ? { summary: "Applied the stored variables." } : undefined)}
        />
      )}
    </section>
  );
}
