// Nodes: usage, requests and shards, with drain and failure simulation.

import { useState } from "preact/hooks";
import type { Host, Overview, Room } from "./answers";
import { Bar, BarKey } from "./board";
import { capital, ManualLink, Mark, Table, Title } from "./parts";
import { useRights } from "./rights";
import { link, linkTo, route } from "./route";
import { cordon, WhatIf } from "./whatif";
import { bytes, cores, count, messageOf } from "./words";

const page = 100;

function Share({ what, room, unit }: { what: string; room?: Room; unit: (n: number) => string }) {
  return (
    <td class="share">
      {room && (
        <>
          {room.used > 0 ? `${unit(room.used)} used` : "usage unknown"}
          <Bar what={what} rooms={[room]} />
          <span class="soft small">{unit(room.promised)} requested of {unit(room.total)}</span>
        </>
      )}
    </td>
  );
}

export function Nodes({ overview: { hosts, stale } }: { overview: Overview }) {
  const { at } = route.use();
  const [question, setQuestion] = useState<string>();
  const [max, setMax] = useState(page);
  const [problem, setProblem] = useState("");
  const unhealthy = (host: Host) => (host.sign === "well" ? 0 : 1);
  const listed = hosts.some((host) => host.cpu);
  const { may } = useRights();
  const simulates = listed && !at && may("GET", "/metrics");
  const zones = [...new Set(hosts.flatMap((host) => host.zone ?? []))].sort();
  const setCordon = (name: string, on: boolean) => cordon(name, on).then(() => setProblem(""), (error) => setProblem(capital(messageOf(error))));
  const lead = !listed && "You may not list nodes. These are the nodes that your pods run on.";
  return (
    <>
      <Title text={count(hosts.length, "node")} lead={lead} />
      {listed && <p class="key row soft"><BarKey /></p>}
      {problem && <p class="strip" role="alert">{problem}</p>}
      <Table label="Nodes" columns={["Node", "CPU", "Memory", "Shards", "Actions"]}>
        {hosts.toSorted((a, b) => unhealthy(b) - unhealthy(a)).slice(0, max).map(({ name, ...host }) => (
          <tr key={name}>
            <th scope="row">
              <Mark sign={host.sign} /><a href={linkTo({ kind: "Node", name })}>{name}</a> {host.state}
              {host.cordoned && host.sign !== "well" && " and cordoned"}
              <p class="below soft small">{host.address} {host.zone && `zone ${host.zone}`}</p>
            </th>
            <Share what="CPU" room={host.cpu} unit={(n) => cores(n / 1000)} />
            <Share what="memory" room={host.memory} unit={bytes} />
            <td>{host.guest ? "none: a guest" : host.holds && `voter in ${host.holds.length}, leads ${host.leads?.length ?? 0}`}</td>
            <td>
              <span class="row">
                <a class="button" aria-label={`Pods on ${name}`} href={link(["pods"], { find: name })}>Pods</a>
                {listed && !at && !stale && host.sign !== "away" && may("PATCH", `/api/v1/nodes/${name}`) && (
                  <>
                    <button aria-label={`${host.cordoned ? "Uncordon" : "Cordon"} ${name}`} onClick={() => setCordon(name, !host.cordoned)}>
                      {host.cordoned ? "Uncordon" : "Cordon"}
                    </button>
                    <button aria-label={`Drain ${name}`} onClick={() => setQuestion(`drain ${name}`)}>Drain…</button>
                  </>
                )}
                {simulates && !stale && host.sign !== "away" && (
                  <button aria-label={`Simulate failure of ${name}`} onClick={() => setQuestion(`crash ${name}`)}>Simulate failure</button>
                )}
              </span>
            </td>
          </tr>
        ))}
      </Table>
      <p class="row">
        {hosts.length > max && <button onClick={() => setMax(max + page)}>Show more</button>}
        {simulates && <button onClick={() => setQuestion("upgrade")}>Simulate a rolling upgrade</button>}
        {simulates && zones.map((zone) => (
          <button key={zone} onClick={() => setQuestion(`lose zone ${zone}`)}>Simulate the loss of zone {zone}</button>
        ))}
      </p>
      {listed && !at && (
        <section class="start">
          <h2>Add a node</h2>
          <p>From your laptop, for a host that you can reach with SSH:</p>
          <pre>peer node add root@HOST</pre>
          <p class="soft">
            Without SSH, run <code>peer token create</code> on a node, and the command that it prints on the new host.{" "}
            <ManualLink section="install#join-more-nodes" />
          </p>
        </section>
      )}
      {question && <WhatIf question={question} close={() => setQuestion(undefined)} />}
    </>
  );
}
