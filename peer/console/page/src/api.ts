// The API client. Views poll and hold no watches, so any number of tabs share the browser's six connections, and each request may go to
// another peer. An unchanged response of the console's own group costs a few bytes (ETag).

import { useEffect, useState } from "preact/hooks";
import type { Ref } from "./answers";
import { onToken, token } from "./token";
import { messageOf, plain } from "./words";

export const answers = "/apis/console.shoal.io/v1/";

/** Refusal is an error response of the API. code is 0 if there was no response. */
export class Refusal extends Error {
  /** namesField tells a failed validation from the refusal by a policy. It is known only for a response in JSON. */
  constructor(message: string, readonly code: number, readonly namesField = false) {
    super(message);
  }
}

/** Shared is a value that components subscribe to. */
export class Shared<T> {
  private followers = new Set<(value: T) => void>();
  constructor(public value: T) {}

  set(value: T) {
    this.value = value;
    this.followers.forEach((tell) => tell(value));
  }

  use() {
    const [, tell] = useState(this.value);
    useEffect(() => {
      this.followers.add(tell);
      tell(this.value);
      return () => void this.followers.delete(tell);
    }, []);
    return this.value;
  }
}

/** shutOut is the reason why the user must log in, or null while the session is valid. */
export const shutOut = new Shared<string | null>(null);
onToken(() => shutOut.set(token() ? null : ""));

export async function request(path: string, init: RequestInit & { headers?: Record<string, string> } = {}) {
  const used = token();
  let response: Response;
  try {
    response = await fetch(path, { cache: "no-store", ...init, headers: { Authorization: `Bearer ${used}`, ...init.headers } });
  } catch {
    throw new Refusal(`No response from ${location.host}`, 0);
  }
  if (response.ok || response.status === 304) return response;
  const text = await response.text();
  let message = /^message: (.*(?:\n .*)*)/m.exec(text)?.[1].replace(/\s+/g, " ") ?? `The API returned status ${response.status}`;
  let namesField = false;
  try {
    const refusal: { message?: string; error?: string; details?: { causes?: { field?: string }[] } } = JSON.parse(text); // the admin API sets error
    namesField = refusal.details?.causes?.some(({ field }) => field) ?? false;
    message = refusal.message ?? refusal.error ?? message;
  } catch {} // the response is YAML
  if (response.status === 401 && used === token()) shutOut.set("Your session has expired or is not valid.");
  throw new Refusal(message, response.status, namesField);
}

/** shown escapes control characters in every string of a response, except in values that are sent back to the API. */
function shown(value: unknown, key = ""): unknown {
  if (typeof value === "string") return key === "manifest" ? value : plain(value);
  if (Array.isArray(value)) return value.map((item) => shown(item));
  if (!value || typeof value !== "object" || key === "undo") return value;
  return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, shown(field, name)]));
}

export const withQuery = (path: string, query: Record<string, string | undefined>) => {
  const given = new URLSearchParams(Object.entries(query).filter((pair): pair is [string, string] => Boolean(pair[1])));
  return given.size ? `${path}?${given}` : path;
};

/** poll calls ask at once, and after each pause while the tab is visible. Pause 0 means one response. It returns a stop function. */
export function poll(pause: number, ask: (signal: AbortSignal) => Promise<void>, failed: (error: Refusal) => void) {
  const end = new AbortController();
  (async () => {
    for (let first = true; !end.signal.aborted; first = false) {
      let again = pause;
      if ((first || !document.hidden) && shutOut.value === null) {
        await ask(AbortSignal.any([end.signal, AbortSignal.timeout(60_000)])).catch((error) => {
          const refusal = error instanceof Refusal ? error : new Refusal(messageOf(error), 0);
          if (!end.signal.aborted) failed(refusal);
          if ([0, 401, 502].includes(refusal.code)) again = 500;
        });
        if (!again) return;
      }
      await new Promise((done) => setTimeout(done, again || 500));
    }
  })();
  return () => end.abort();
}

export type Asked<T> = { answer?: T; error?: Refusal };

/** about is the console resource that describes one object. A node is found under any namespace. */
export const about = (resource: string, { kind, namespace, name }: Ref, query: Record<string, string | undefined> = {}) =>
  withQuery(`namespaces/${encodeURIComponent(namespace ?? "default")}/${resource}/${encodeURIComponent(name)}`, { kind, ...query });

/** useAnswer is useJSON for a resource of the console's API group. */
export const useAnswer = <T>(resource: string | null, pause: number, same = resource) => useJSON<T>(resource && answers + resource, pause, { same });

/** useJSON polls an API path. The last response stays while requests fail, and also across paths that have the same key. */
export function useJSON<T>(path: string | null, pause: number, { same = path, accept = "application/json" } = {}): Asked<T> {
  const [state, set] = useState<Asked<T> & { same?: string | null }>({});
  useEffect(() => {
    if (!path) return;
    let tag = "";
    let answer: T | undefined;
    let failing = false;
    const ask = async (signal: AbortSignal) => {
      const response = await request(path, { signal, headers: { Accept: accept, ...(tag && { "If-None-Match": tag }) } });
      if (response.status !== 304) [answer, tag] = [shown(await response.json()) as T, response.headers.get("ETag") ?? ""];
      if (!signal.aborted && (response.status !== 304 || failing)) set({ answer, same });
      failing = false;
    };
    return poll(pause, ask, (error) => {
      failing = true;
      set({ answer: [403, 404].includes(error.code) ? undefined : answer, error, same });
    });
  }, [path, pause]);
  return state.same === same ? state : {};
}
