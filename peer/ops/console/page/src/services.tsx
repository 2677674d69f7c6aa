// The tables of an app's services and volumes. On a phone each row is a card, so that nothing is scrolled out of sight.

import { useState } from "preact/hooks";
import { restartPlan } from "./actions";
import type { App, AppService, AppVolume } from "./answers";
import { useAnswer, withQuery } from "./api";
import { Apply } from "./apply";
import { type Order, OrderButtons, ShellLink } from "./operate";
import { capital, ImageName, Mark, Table } from "./parts";
import { linkTo, route } from "./route";
import { bytes, cores, count, date } from "./words";

/** Services has no buttons without order. */
export function Services({ app: { services = [] }, order }: { app: App; order?: (order: Order) => void }) {
  const [rolling, setRolling] = useState<AppService>();
  const measured = services.some((s) => s.usage);
  const acts = order && services.some((s) => s.verbs || s.pods?.some((pod) => pod.shells));
  return (
    <section class="cards">
      <h2>Services</h2>
      <Table label="Services" columns={["Service", "State", ...(measured ? ["CPU", "Memory"] : []), "Image", ...(acts ? ["Actions"] : [])]}>
        {services.map((s) => (
          <tr key={s.kind + s.name}>
            <th scope="row">
              <Mark sign={s.sign} /><a href={linkTo(s)}>{s.name}</a>
              {s.addresses?.map((address) => <p class="below soft small" title="Address inside the cluster">{address}</p>)}
            </th>
            <td class="value">
              {s.text}
              <p class="soft small">
                {[s.wanted > 0 && `${s.ready}/${s.wanted} ready`, s.restarts > 0 && count(s.restarts, "restart")].filter(Boolean).join(", ")}
              </p>
              {s.schedule && <p class="soft small">{s.schedule}.</p>}
              {s.pinned && <p class="soft small">Does not survive its host, because {s.pinned}.</p>}
            </td>
            {measured && <td data-label="CPU">{s.usage && cores(s.usage.cpu)}</td>}
            {measured && <td data-label="Memory">{s.usage && of(s.usage.memory, s.usage.memoryLimit)}</td>}
            <td class="value soft small">{s.images?.map((image) => <div><ImageName image={image} /></div>)}</td>
            {acts && (
              <td>
                <div class="row small">
                  <OrderButtons services={[s]} order={order} />
                  {s.verbs?.includes("rollout") && <button aria-label={`Restart ${s.name}`} onClick={() => setRolling(s)}>Restart…</button>}
                  <ShellLink service={s} />
                </div>
              </td>
            )}
          </tr>
        ))}
      </Table>
      {rolling && (
        <Apply
          title={`Restart ${rolling.name}`} verb="Restart" close={() => setRolling(undefined)}
          plan={() => restartPlan(`/apis/apps/v1/namespaces/${rolling.namespace}/${rolling.kind.toLowerCase()}s/${rolling.name}`)}
        />
      )}
    </section>
  );
}

const of = (used: number, limit?: number) => bytes(used) + (limit ? ` of ${bytes(limit)}` : "");

export function Volumes({ app: { namespace, name, volumes = [] } }: { app: App }) {
  const { at } = route.value;
  const local = volumes.filter((v) => v.local).map((v) => v.volume);
  const resource = withQuery("overview/volumes", { namespace, release: name }) + `#${local}`;
  const measured = useAnswer<{ used: Record<string, number> }>(local.length ? resource : null, 30_000, "");
  // The size of a local volume is no limit, so it is not shown.
  const use = (v: AppVolume) => {
    if (!v.volume) return "none yet";
    if (!v.local) return v.used ? of(v.used, v.size) : `size ${bytes(v.size)}`;
    const used = measured.answer?.used[v.volume];
    return used !== undefined ? bytes(used) : measured.answer || measured.error ? "unknown" : "measuring…";
  };
  return (
    <section class="cards">
      <h2>Volumes</h2>
      <Table label="Volumes" columns={["Volume", "Used", "Class", "Mounted by", ...(at ? [] : ["Last backup"])]}>
        {volumes.map((v) => (
          <tr key={v.name}>
            <th scope="row">
              <Mark sign={v.sign} />
              <a href={linkTo({ kind: "PersistentVolumeClaim", namespace, name: v.name })} title={`Claim ${v.name}`}>{v.source ?? v.name}</a>
              {v.sign !== "well" && <p class="below soft small">{v.text}</p>}
            </th>
            <td data-label="Used">{use(v)}</td>
            <td data-label="Class">{v.class}</td>
            <td class="value">{(v.mounts ?? v.usedBy)?.map((mount) => <div>{mount}</div>)}</td>
            {!at && (
              <td class="value" data-label={v.backedUp && "Last backup"}>
                {v.backedUp && date(v.backedUp)}{v.backup && <p class={v.backup.sign}>{capital(v.backup.text)}</p>}
              </td>
            )}
          </tr>
        ))}
      </Table>
    </section>
  );
}
