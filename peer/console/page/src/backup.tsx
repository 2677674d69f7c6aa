// Back up now: `peer backup create --wait`.

import { useEffect, useState } from "preact/hooks";
import { backupStatus, callAdmin, readAdmin } from "./admin";
import type { BackupReport, BackupStatus } from "./answers";
import { Confirm, Dialog, ManualLink, Mark } from "./parts";
import { useRights } from "./rights";
import { route } from "./route";
import { count, date, plain } from "./words";
import { useWork, WorkStatus } from "./work";

/** idleLimit is how long the cluster may neither work on a backup nor respond. It covers an election, or the restart of a peer. */
const [pause, idleLimit] = [1000, 120_000];

/** awaitVolumes waits until the volumes and images have followed the backup with a name. Names sort by time. */
async function awaitVolumes(name: string, signal: AbortSignal, report: (progress: string) => void): Promise<BackupReport> {
  for (let active = Date.now(); Date.now() - active < idleLimit; ) {
    const runs = (await backupStatus(signal).catch(() => undefined))?.runs;
    signal.throwIfAborted();
    if (runs?.last && runs.last.backup.name >= name) return runs.last;
    if (runs?.running) active = Date.now();
    if (runs?.progress) report(runs.progress);
    await new Promise((done) => setTimeout(done, pause));
  }
  throw new Error("no peer stores the volumes and images: see `peer status`");
}

/** listed returns the status with the backups, or nothing if the location cannot be listed. */
const listed = (signal: AbortSignal) => readAdmin<BackupStatus>("backups", AbortSignal.any([signal, AbortSignal.timeout(20_000)]))
  .catch(() => undefined);

const namesOf = (files: BackupStatus["displaced"] = []) => files.map(({ name }) => name);

/** Displaced names the backups that the retention removes after the next one. */
function Displaced({ listing }: { listing?: BackupStatus }) {
  if (!listing) return <p class="strip">The location cannot be listed, so it is not known which backups the retention will delete.</p>;
  if (!listing.displaced) return <p>No backup will be deleted.</p>;
  return (
    <div class="strip danger">
      <strong>The retention will delete {count(listing.displaced.length, "backup")}</strong>
      <ul class="losses">{listing.displaced.map(({ name, time }) => <li>{date(time)}: {plain(name)}</li>)}</ul>
    </div>
  );
}

export const BackupsOff = () => (
  <>
    <p>To enable them, create a key and set a directory or bucket. <ManualLink section="backup-restore#schedule-backups" /></p>
    <pre>{"peer backup key backup-key.txt\npeer set backup-key PUBLIC_KEY\npeer set backup-to LOCATION"}</pre>
  </>
);

function Backup({ claims, close }: { claims: string[]; close: () => void }) {
  const { busy, problem, attempt, signal } = useWork();
  const [settings, setSettings] = useState<BackupStatus | null>();
  const [progress, setProgress] = useState("");
  const [result, setResult] = useState<{ report: BackupReport; deleted: string[] }>();
  const [listing, setListing] = useState<BackupStatus>();
  const load = async () => {
    const status = await backupStatus(signal);
    if (status) setListing(await listed(signal));
    setSettings(status ?? null);
  };
  useEffect(() => void attempt(load), []);
  const run = async () => {
    const before = await listed(signal);
    if (namesOf(before?.displaced).some((one) => !namesOf(listing?.displaced).includes(one))) {
      setListing(before);
      throw new Error("the backups that will be deleted have changed since the preview: check them again");
    }
    setProgress("Storing the cluster's objects…");
    let name = "";
    await callAdmin("backups", {}, signal, (line) => (name = line.split(",")[0]));
    const storing = (what: string) => setProgress(`Storing ${plain(what)}… The backup goes on if you close this dialog.`);
    storing("the volumes and images");
    const report = await awaitVolumes(name, signal, storing);
    const after = await listed(signal);
    setResult({ report, deleted: after ? namesOf(before?.files).filter((one) => !namesOf(after.files).includes(one)) : [] });
    const lacking = report.items?.filter(({ outcome }) => outcome === "failed").map((item) => item.name) ?? [];
    const reason = report.failed || report.broken || (lacking.length > 0 && `it lacks ${lacking.join(", ")}`);
    if (reason) throw new Error(`the backup is incomplete: ${reason}`);
  };
  const off = settings === null;
  const text = result ? "The backup is complete." : busy ? progress || "Working…" : off ? "Backups are off." : "Preview: nothing has changed yet.";
  return (
    <Dialog title="Back up now" close={close}>
      <WorkStatus problem={problem} text={text} />
      {off && <BackupsOff />}
      {settings && !result && (
        <>
          <p>This backs up the whole cluster: its objects, volumes and images. Pods with local volumes pause for a moment.</p>
          <dl class="facts">
            <dt>Location</dt><dd>{plain(settings.to)}</dd>
            <dt>Retention</dt><dd>{plain(settings.keep)}</dd>
          </dl>
          <Displaced listing={listing} />
        </>
      )}
      {result && (
        <ul class="tasks">
          {result.report.items?.filter(({ name, outcome }) => outcome === "failed" || claims.includes(name)).map(({ name, outcome, reason }) => (
            <li>
              <Mark sign={outcome === "saved" ? "well" : outcome === "failed" ? "fails" : "done"} label={outcome} />{" "}
              {plain(`${name}: ${outcome}${reason ? `, ${reason}` : ""}`)}
            </li>
          ))}
        </ul>
      )}
      {Boolean(result?.deleted.length) && <p>The retention has deleted {count(result!.deleted.length, "backup")}: {result!.deleted.join(", ")}.</p>}
      <Confirm verb={settings && !result && !busy ? "Back up" : ""} danger={listing?.displaced} act={() => attempt(run)} cancel={close} />
    </Dialog>
  );
}

/** BackupButton is for administrators. The result lists the given claims, as NAMESPACE/NAME, and whatever has failed. */
export function BackupButton({ claims = [] }: { claims?: string[] }) {
  const [open, setOpen] = useState(false);
  if (!useRights().isAdministrator() || route.value.at) return null;
  return (
    <>
      <button onClick={() => setOpen(true)}>Back up now…</button>
      {open && <Backup claims={claims} close={() => setOpen(false)} />}
    </>
  );
}
