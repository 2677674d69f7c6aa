// Nodes: usage, requests and shards, with drain and failure simulation.

import { useState } from "preact/hooks";
import type { Host, Overview, Room } from "./answers";
import { Bar } from "./board";
import { capital, Mark, Table, Title } from "./parts";
import { useRights } from "./rights";
import { link, linkTo, route } from "./route";
import { cordon, WhatIf } from "./whatif";
import { bytes, cores, count, messageOf } from "./words";

const page = 100;

/** A peer of version 0.2 reports a cordon only in the state. */
const cordoned = (host: Pick<Host, "state" | "cordoned">) => Boolean(host.cordoned || host.state?.includes("cordoned"));

function Share({ what, room, unit }: { what: string; room?: Room; unit: (n: number) => string }) {
  return (
    <td>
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
  const lead = listed ? "In each bar, dark is usage and light is the pods' requests."
    : "You may not list nodes. These are the nodes that your pods run on.";
  return (
    <>
      <Title text={count(hosts.length, "node")} lead={lead} />
      {problem && <p class="strip" role="alert">{problem}</p>}
      <Table label="Nodes" columns={["Node", "Address", "CPU", "Memory", "Shards", "Actions"]}>
        {hosts.toSorted((a, b) => unhealthy(b) - unhealthy(a)).slice(0, max).map(({ name, ...host }) => (
          <tr key={name}>
            <th scope="row">
              <Mark sign={host.sign} /><a href={linkTo({ kind: "Node", name })}>{name}</a> {host.state}
              {host.cordoned && host.sign !== "well" && " and cordoned"}
            </th>
            <td>{host.address} {host.zone && <span class="soft">zone {host.zone}</span>}</td>
            <Share what="CPU" room={host.cpu} unit={(n) => cores(n / 1000)} />
            <Share what="memory" room={host.memory} unit={bytes} />
            <td>{host.guest ? "none: a guest" : host.holds && `voter in ${host.holds.length}, leads ${host.leads?.length ?? 0}`}</td>
            <td>
              <span class="row">
                <a class="button" aria-label={`Pods on ${name}`} href={link(["pods"], { find: name })}>Pods</a>
                {listed && !at && !stale && host.sign !== "away" && may("PATCH", `/api/v1/nodes/${name}`) && (
                  <>
                    <button aria-label={`${cordoned(host) ? "Uncordon" : "Cordon"} ${name}`} onClick={() => setCordon(name, !cordoned(host))}>
                      {cordoned(host) ? "Uncordon" : "Cordon"}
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
      {question && <WhatIf question={question} close={() => setQuestion(undefined)} />}
    </>
  );
}
