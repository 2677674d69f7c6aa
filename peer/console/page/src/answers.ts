// The JSON responses of the Go packages peer/diagnose, peer/console and sim/whatif.

export type Sign = "well" | "done" | "waits" | "away" | "fails";
export type Ref = { kind: string; group?: string; namespace?: string; name: string };
export type Line = { sign: Sign; text: string };
export type List<T> = { items: T[] };

export type Need = {
  sign: Sign; title: string; cause?: string; step?: string; about?: Ref; severity?: string; fix?: Ref; silencedUntil?: string; effects?: Need[];
  manual?: string;
};
export type Room = { total: number; promised: number; used: number };
export type Host = {
  name: string; zone?: string; address?: string; sign: Sign; state?: string; cordoned?: boolean; guest?: boolean;
  cpu?: Room; memory?: Room; leads?: number[]; holds?: number[];
};
export type Counts = Partial<Record<Sign, number>>;
export type Workload = Ref & { sign: Sign; ready: number; wanted: number; idle?: string; on: Record<string, Counts>; at?: string[] };
export type Overview = {
  user: string; peer: string; headline: string; lead: string; notices: string[]; needs: Need[]; hosts: Host[]; workloads: Workload[];
  stale?: { message: string };
};

export type Row = [namespace: string, name: string, sign: Sign, status: string, ready: string, restarts: number, made: number, host: string];
export type Rows = { sums: string; buckets: number[]; rows: Row[] };

export type Sibling = { name: string; node?: string; sign: Sign; status: string; restarts: number; containers: string[] };
export type Explanation = {
  about: Ref; workload: Ref; path?: string; pod?: string; node?: string;
  sign: Sign; headline: string; detail?: string; step?: string; manual?: string; choice?: string; key?: string;
  way?: { name: string; state: "done" | "here" | "later"; at?: string; text?: string }[];
  hosts?: { name: string; why?: string; points?: number }[];
  helps?: { title: string; text: string; command?: string }[];
  pods: Sibling[];
  fix?: Ref; chain?: (Line & { about: Ref })[]; crash?: { container: string; previous: boolean };
  warnings?: { about: Ref; reason: string; message: string; count: number; at: string }[];
};
export type Curves = { from: number; step: number; points: number[][]; requests?: number[]; limits?: number[] };

export type Way = Line & { name: string; outside: boolean; through: Ref[]; to: Ref[]; fix?: Ref };
export type Reach = { ways: Way[]; note?: string; ports: { name: string; verdicts: { admitted: boolean; why: string; from: string[] }[] }[] };

export type ReleaseChange = {
  kind: string; name: string; action: string; fields?: string[]; images?: string[]; reason?: string; restarts?: boolean; downtime?: boolean;
  subject?: string; details?: string[]; generated?: boolean;
};
export type Release = {
  namespace: string; name: string; revision: number; sender: string; committed: string; state: string; message?: string; rollbackTo?: number;
  failure?: { workload: Ref; message: string }; changes?: ReleaseChange[]; compared?: boolean; commit?: { id: string; dirty?: boolean };
};
export type AppVolume = Line & {
  name: string; source?: string; class?: string; volume?: string; local?: boolean; size: number; used?: number; usedBy?: string[]; mounts?: string[];
  backedUp?: string; backup?: Line;
};
export type Verb = "restart" | "stop" | "start";
export type AppService = Ref & Line & {
  ready: number; wanted: number; restarts: number; images?: string[]; addresses?: string[]; pinned?: string; stopped?: boolean;
  pods?: { name: string; state: "starting" | "started" | "ready" | "stopping"; shells?: string[] }[]; verbs?: (Verb | "rollout")[];
  usage?: { cpu: number; memory: number; memoryLimit?: number }; schedule?: string; notes?: string[];
};
export type App = Line & {
  namespace: string; name: string; ready: number; wanted: number; release?: Release; alone?: boolean; urls?: Way[]; problems?: Need[];
  services?: AppService[]; volumes?: AppVolume[];
};
export type Task = {
  service: Ref; text: string; writes?: { method: string; path: string; body: object }[]; until?: "started" | "ready" | "gone"; replaces?: string[];
};
export type Operation = { stages: Task[][]; losses?: Losses };
export type Requests = { minutes: { start: number; requests: number; errors?: number }[]; unreported?: number; nodes?: string[] };
export type Image = {
  about: Ref; repository: string; tags?: string[]; digest: string; size: number; pushed: string; usedBy?: Ref[]; releases?: Ref[];
};

export type Undo = { method: string; path: string; body?: { metadata?: { name?: string } } };
export type UndoRequest = { label: string; path: string; body: object };
export type ReleaseResult = {
  summary?: string; base?: string; warnings?: string[]; emptyClaims?: string[]; upToDate?: boolean; changes?: ReleaseChange[] | null;
};
export type Variable = { name: string; value?: string; services?: string[]; pending?: boolean; rolledBack?: boolean; fixed?: string[] };
export type Variables = { variables?: Variable[] | null; unknown?: string; warnings?: string[] };
export type Change = {
  revision: string; at: string; by?: string; about: Ref; sign: Sign; title: string; difference?: string; outcome?: Line[]; undo?: Undo;
  undoRequest?: UndoRequest; irreversible?: string;
};
export type Changes = List<Change> & { whole: string; more?: boolean };
export type Differences = List<{ about: Ref; is: string; by?: string[]; text?: string }> &
  { others: Record<string, number>; since: string; note?: string };
export type Losses = { items: string[]; kept?: string[]; keptFor?: string; objects?: Record<string, number>; unknown?: string; confirm: boolean };

export type Outage = { name: string; for?: number; lasting?: boolean };
export type Fate = { pod: string; why: string };
export type Forecast = {
  verdict: string; harmless: boolean; runs: number; leftOut: string[];
  moves: { pod: string; from: string; to: string; ready?: number }[]; homeless: Fate[]; stuck: Fate[]; down: Outage[]; shards: Outage[];
  lost?: Fate[]; noImage?: Fate[]; imageWarnings?: Fate[]; stoppedNamespaces?: string[];
};

export type Peers = {
  clusterID: string;
  peers: {
    peerID: string; name: string; address: string; zone?: string; version: string; state: string;
    restarting?: boolean; leaving?: boolean; witness?: boolean; guest?: boolean;
  }[];
  shards: {
    shard: number; leader?: string; voters: string[]; namespaces?: number; missing?: string[]; lost?: boolean; moves?: string[];
    quarantine?: string; quarantined?: Record<string, string>; trouble?: string;
  }[];
};
export type Volume = {
  name: string; claim: string; snapshot?: boolean; encrypted?: boolean; size: number; state: string; message: string; inSync: number; wanted: number;
  usedOn?: string; copies: { node: string; inSync: boolean }[] | null; backedUp?: string; backupFailed?: string;
  backupBroken?: string; local?: boolean; released?: boolean; usage?: { bytes?: number };
};
export type BackupItem = { name: string; kind: string; volume?: string; outcome: "saved" | "left out" | "failed" | ""; reason?: string; time?: string };
export type BackupReport = { backup: { name: string }; items?: BackupItem[]; omitted?: number; failed?: string; broken?: string };
export type BackupStatus = {
  to: string; schedule: string; keep: string; next: string; state: { last?: { to: string; time: string; by: string } };
  files?: { name: string; time: string; size: number; state?: string }[]; displaced?: { name: string; time: string }[];
  runs?: { running?: { name: string }; progress?: string; last?: BackupReport };
  waiting?: BackupItem[];
};
export type Backups = { failure?: string; listError?: string; status?: BackupStatus };
export type VolumeBackup = { volume: string; time: string; problem?: string; partial?: boolean };
export type Certificates = {
  tls: { namespace: string; secret: string; notBefore: string; notAfter: string; expiring?: boolean }[];
  keys: { name: string; number: number; made: string; ends?: string; state: string }[];
  keysError?: string;
};
export type Setting = { name: string; value: string; help: string };

export type Example = { name: string; title: string; manifest: string };
export type Provider = { issuer: string; client: string; authorize?: string; scope?: string; claims?: string; problem?: string };
export type Logins = { local?: boolean; providers?: Provider[] };
