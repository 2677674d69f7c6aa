// The client of the log search API, which the Go package internal/logapi describes.

import { useEffect, useState } from "preact/hooks";
import { Refusal, request } from "./api";
import { type Part, partsOf } from "./colours";
import { messageOf, plain } from "./words";

/** routeKinds have access logs. */
export const routeKinds = ["Ingress", "HTTPRoute", "GRPCRoute"];

/** logKinds are the kinds that a Target may have for the logs of containers. */
export const logKinds = ["Pod", "Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController", "Job", "CronJob"];

export type Target = { kind: string; name: string };
export type Query = {
  targets: Target[]; container?: string; since?: string; until?: string; grep: string; literal: boolean; ignoreCase: boolean; tail?: number;
  exits: boolean; lastFailure: boolean; follow: boolean;
};
export type Trailer = { node: string; state: string; reason?: string; begins?: string };

type Source = { pod: string; container: string; workload: string };
type LogRecord = {
  line?: Source & { time: string; text: string; truncated?: boolean };
  exit?: Source & { time: string; code: number; reason?: string };
  gap?: Source & { from?: string; to?: string; reason: string };
  trailer?: Trailer; following?: { more?: boolean }; end?: { more?: boolean; error?: string };
};

/** Entry is a log line or, with note, a remark about the log. */
export type Entry = Source & { id: number; at: string; text: string; note?: boolean };

let entries = 0;

export function entryOf({ line, exit, gap }: LogRecord): Entry | undefined {
  const of = ({ pod, container, workload }: Source, at: string, text: string, note = true) =>
    ({ id: entries++, pod: plain(pod), container: plain(container), workload, at, text, note });
  if (line) return of(line, line.time, line.text.replace(/\r$/, "") + (line.truncated ? " [truncated]" : ""), false);
  if (exit) return of(exit, exit.time, `[exited with code ${exit.code}${exit.reason === "OOMKilled" ? ", OOMKilled" : ""}]`);
  if (gap) return of(gap, gap.to ?? gap.from ?? new Date().toISOString(), `[lines are missing: ${gap.reason}]`);
}

/** silence is how long the stream may pause. The peer sends a heartbeat every 2 s. */
const silence = 15_000;

/** search passes each record to take. It fails if the stream stops before its end. */
export async function search(namespace: string, query: Query, signal: AbortSignal, take: (record: LogRecord) => void) {
  const init = { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(query), signal };
  const path = `/apis/logs.shoal.io/v1/namespaces/${encodeURIComponent(namespace)}/queries${query.follow ? "?follow=true" : ""}`;
  const response = await request(path, init);
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ""; ; ) {
    const timer = setTimeout(() => reader.cancel().catch(() => {}), silence);
    const { value } = await reader.read().catch(() => ({ value: undefined })).finally(() => clearTimeout(timer));
    if (value === undefined) throw new Refusal("the connection was lost, so lines may be missing", 0);
    const lines = (rest + value).split("\n");
    rest = lines.pop()!;
    for (const record of lines.filter(Boolean).map((line): LogRecord => JSON.parse(line))) {
      take(record);
      if (record.end?.error) throw new Refusal(record.end.error, 403);
      if (record.end) return;
    }
  }
}

export type Found = { entries: (Entry & { parts: Part[] })[]; trailers: Trailer[]; more?: boolean; loaded?: boolean; error?: string };

/**
 * useLogs runs one query for as long as its component lives, and repeats it after a lost connection. A hidden tab does not follow: the stream
 * takes one of the six connections that all tabs share.
 */
export function useLogs(namespace: string, query: Query, maxLines: number, longestLine: number) {
  const [found, setFound] = useState<Found>({ entries: [], trailers: [] });
  useEffect(() => {
    let run = new AbortController();
    let changed: Found | undefined;
    const start = () => {
      const { signal } = (run = new AbortController());
      const next: Found = { entries: [], trailers: [] };
      const take = (record: LogRecord) => {
        const [entry, trailer, last] = [entryOf(record), record.trailer, record.following ?? record.end];
        if (entry) {
          const parts = partsOf(entry.text.length > longestLine ? `${entry.text.slice(0, longestLine)} [truncated]` : entry.text);
          if (next.entries.push({ ...entry, text: "", parts }) > maxLines) next.more = Boolean(next.entries.shift());
        }
        if (trailer) next.trailers = [...next.trailers.filter(({ node }) => node !== trailer.node), trailer];
        if (last) Object.assign(next, { loaded: true, more: next.more || last.more });
        if (next.loaded && (entry || trailer || last)) changed = next; // the lines of the previous attempt stay until then
      };
      search(namespace, query, signal, take).catch((error: Refusal) => {
        if (signal.aborted) return;
        const again = ![400, 403, 404].includes(error.code);
        const last = next.entries.length ? next : undefined;
        changed = undefined;
        setFound((was) => ({ ...(last ?? was), error: messageOf(error).replace(/^--\w+: /, "") + (again ? "; retrying" : "") }));
        if (again) setTimeout(() => signal.aborted || start(), 2000);
      });
    };
    const visibility = () => {
      run.abort();
      if (!document.hidden) start();
    };
    const timer = setInterval(() => {
      if (changed) setFound({ ...changed, entries: [...changed.entries] });
      changed = undefined;
    }, 200);
    if (query.follow) document.addEventListener("visibilitychange", visibility);
    if (!query.follow || !document.hidden) start();
    return () => {
      clearInterval(timer);
      document.removeEventListener("visibilitychange", visibility);
      run.abort();
    };
  }, []);
  return found;
}
