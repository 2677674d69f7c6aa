// Restart, stop and start, as `peer compose` does them, and the shell. The peer plans an operation, and the browser executes it as the user.

import { useEffect, useRef, useState } from "preact/hooks";
import type { App, AppService, Operation, Task, Verb } from "./answers";
import { answers, type Refusal, request, withQuery } from "./api";
import { capital, Confirm, Dialog, LossList, Mark } from "./parts";
import { messageOf, plain } from "./words";

const [pause, timeLimit] = [500, 600_000];

const labels: Record<Verb, string> = { restart: "Restart", start: "Start", stop: "Stop" };
const verbs = Object.keys(labels) as Verb[];
const effects: Record<Verb, string> = {
  restart: "The pods are replaced, so requests fail for a moment. Volumes keep their data, and other files in the containers are lost.",
  stop: "Volumes keep their data, and other files in the containers are lost. A stopped service raises no alert, and stays stopped after a reboot.",
  start: "The deployed version starts, after its dependencies.",
};

/** Order is an operation that the user has asked for. Without a service it is for all Compose services of the app. */
export type Order = { verb: Verb; service?: string };

async function ask<T>({ namespace, name }: App, resource: string, query: Partial<Order> = {}): Promise<T> {
  return (await request(withQuery(`${answers}overview/${resource}`, { namespace, release: name, ...query }))).json();
}

function reached({ until, replaces = [] }: Task, { stopped, wanted, pods = [] }: AppService) {
  if (until === "gone") return stopped && !pods.length;
  const up = pods.filter(({ state }) => state === "ready" || state === until);
  return !stopped && up.length >= Math.max(1, wanted) && !pods.some(({ name }) => replaces.includes(name));
}

async function write({ writes = [] }: Task) {
  for (const { method, path, body } of writes) {
    const headers = { "Content-Type": method === "PATCH" ? "application/merge-patch+json" : "application/json" };
    await request(path, { method, headers, body: JSON.stringify(body) }).catch((error: Refusal) => {
      if (method !== "DELETE" || ![404, 409].includes(error.code)) throw error; // else the pod is gone already
    });
  }
}

/** Progress has, for each task that has begun, what it waits for, or "" once it is done. */
type Progress = Map<Task, string>;

/** execute goes on while the tab is hidden and while a peer is unreachable. It ends early with the signal. */
async function execute(app: App, { stages }: Operation, signal: AbortSignal, report: (progress: Progress) => void) {
  const progress: Progress = new Map();
  for (const tasks of stages) {
    for (const task of tasks) {
      if (signal.aborted) return;
      await write(task);
      report(new Map(progress.set(task, task.until ? "waiting" : "")));
    }
    for (const deadline = Date.now() + timeLimit; tasks.some((task) => progress.get(task)) && !signal.aborted; ) {
      if (Date.now() > deadline) throw new Error("the services have not got there in ten minutes, so the remaining steps were not run");
      await new Promise((done) => setTimeout(done, pause));
      const now = await ask<App>(app, "app").catch((error: Refusal) => ([401, 403, 404].includes(error.code) ? Promise.reject(error) : null));
      for (const task of now ? tasks.filter((one) => progress.get(one)) : []) {
        const service = now!.services?.find(({ kind, name }) => kind === task.service.kind && name === task.service.name);
        if (!service) throw new Error(`service ${task.service.name} was removed meanwhile`);
        const trouble = ["fails", "away", "waits"].includes(service.sign) && plain(service.text);
        progress.set(task, reached(task, service) ? "" : trouble || "waiting");
      }
      report(new Map(progress));
    }
  }
}

const outline = ({ stages, losses }: Operation) => JSON.stringify([stages.map((tasks) => tasks.map(({ text }) => text)), losses]);

/** Operate previews an order, and executes it on request. It stays open to show the result. */
export function Operate({ app, order, close }: { app: App; order: Order; close: () => void }) {
  const [operation, setOperation] = useState<Operation>();
  const [progress, setProgress] = useState<Progress>(new Map());
  const [phase, setPhase] = useState<"preview" | "running" | "ended">("preview");
  const [problem, setProblem] = useState("");
  const closed = useRef(new AbortController()).current;
  const fail = (error: unknown) => setProblem(capital(messageOf(error)));
  useEffect(() => {
    ask<Operation>(app, "operation", order).then(setOperation, fail);
    return () => closed.abort();
  }, []);
  const run = async () => {
    setProblem("");
    setPhase("running");
    const fresh = await ask<Operation>(app, "operation", order); // pods may have been replaced since the preview
    setOperation(fresh);
    if (outline(fresh) !== outline(operation!)) {
      setProblem("The services have changed since the preview: this is the new plan.");
      return setPhase("preview");
    }
    await execute(app, fresh, closed.signal, setProgress);
    setPhase("ended");
  };
  const tasks = operation?.stages.flat() ?? [];
  const pending = tasks.some((task) => task.writes);
  const losses = operation?.losses?.confirm ? operation.losses : undefined;
  const status = {
    preview: !operation ? "Working…" : pending ? "Preview: nothing has changed yet." : "There is nothing to do.",
    running: "Working… If you close this dialog, the steps that have not begun are not run.", ended: "Done.",
  };
  const act = () => run().catch((error) => (fail(error), setPhase("ended")));
  return (
    <Dialog title={`${labels[order.verb]} ${order.service ?? `all services of ${app.name || app.namespace}`}`} close={close}>
      <p role="status" class={problem ? "strip" : "soft"}>{problem || status[phase]}</p>
      {losses ? <LossList losses={losses} /> : pending && <p>{effects[order.verb]}</p>}
      <ol class="tasks">
        {tasks.map((task) => {
          const awaited = progress.get(task);
          const [sign, label] = awaited === undefined ? (["done", "not begun"] as const) : awaited ? (["waits", "in progress"] as const)
            : (["well", "done"] as const);
          return <li><Mark sign={sign} label={label} /> {plain(task.text)}{awaited && <span class="soft">: {awaited}</span>}</li>;
        })}
      </ol>
      <Confirm
        name={losses && phase === "preview" ? order.service ?? app.namespace : undefined}
        verb={pending && phase === "preview" ? labels[order.verb] : ""} danger={order.verb === "stop"} act={act} cancel={close}
      />
    </Dialog>
  );
}

/** OrderButtons has a button for each verb that one of the services offers. With all, the buttons are for the whole app. */
export function OrderButtons({ services, all, order }: { services: AppService[]; all?: boolean; order: (order: Order) => void }) {
  const service = all ? undefined : services[0].name;
  return (
    <>
      {verbs.filter((verb) => services.some((s) => s.verbs?.includes(verb))).map((verb) => (
        <button key={verb} aria-label={`${labels[verb]} ${service ?? "all"}`} onClick={() => order({ verb, service })}>
          {labels[verb]}{all && " all"}…
        </button>
      ))}
    </>
  );
}

/** ShellLink leads to the first running container of a service. The service's own page has the others. */
export function ShellLink({ service: { namespace, name, pods = [] } }: { service: AppService }) {
  const pod = pods.find(({ shells }) => shells);
  if (!pod) return null;
  const href = `shell.html#${namespace}/${pod.name}/${pod.shells![0]}`;
  return <a class="button" target="_blank" rel="opener" aria-label={`Shell in ${name}`} href={href}>Shell</a>;
}
