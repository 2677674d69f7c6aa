// The log view. A peer searches the logs of all nodes, also those of deleted pods, and merges them by time.

import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { poll, request, withQuery } from "./api";
import { Coloured, partsOf } from "./colours";
import { type Entry, entryOf, type Query, routeKinds, search, type Target, type Trailer, useLogs } from "./logsearch";
import { capital } from "./parts";
import { amend, route } from "./route";
import { clock, count, day, messageOf, plain, when } from "./words";

const [maxLines, longestLine] = [2000, 16_000];

/** ranges end at the timeline's point in time. Their keys are in URLs. */
const ranges: Record<string, { label: string; hours?: number; tail: number }> = {
  "": { label: "Last 200 lines", tail: 200 },
  all: { label: "Last 2,000 lines", tail: maxLines },
  "1h": { label: "Last hour", hours: 1, tail: maxLines },
  "1d": { label: "Last day", hours: 24, tail: maxLines },
  "7d": { label: "Last 7 days", hours: 168, tail: maxLines },
};

/** Choice narrows the view to some of its logs. */
export type Choice = { label: string; targets: Target[]; container?: string };

const lacking = ({ node, state, reason }: Trailer) => {
  const why = state === "cut" ? "stopped in mid-response" : "did not answer";
  return plain(`Node ${node} ${why}, so its lines are missing${reason ? ` (${reason})` : ""}.`);
};

/** download saves all lines that match, not only those on screen. It returns what is missing, which the file says too. */
async function download(name: string, namespace: string, query: Query) {
  const [lines, missing]: string[][] = [[], []];
  await search(namespace, { ...query, tail: undefined, follow: false }, new AbortController().signal, (record) => {
    const entry = entryOf(record);
    if (entry) lines.push(`${entry.at} ${entry.pod}/${entry.container} ${entry.text}\n`);
    if (record.trailer && record.trailer.state !== "complete") missing.push(lacking(record.trailer));
  });
  const href = URL.createObjectURL(new Blob([...lines, ...missing.map((text) => `${text}\n`)], { type: "text/plain" }));
  Object.assign(document.createElement("a"), { href, download: `${name}.log` }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
  return missing.join(" ");
}

/** useSettled follows a value after it has stopped changing, so that typing does not start a search per key. */
function useSettled(value: string) {
  const [settled, set] = useState(value);
  useEffect(() => {
    const timer = setTimeout(() => set(value), 300);
    return () => clearTimeout(timer);
  }, [value]);
  return settled;
}

type Props = { name: string; namespace: string; targets: Target[]; noun: string; choices: Choice[] };

/** Logs shows the logs of the targets, or without any those of the namespace. */
export function Logs({ name, namespace, targets, noun, choices }: Props) {
  const { at, query: given } = route.use();
  const [problem, setProblem] = useState("");
  const [unfolded, setUnfolded] = useState(false);
  const grep = useSettled(given.grep ?? "");
  const chosen = useRef<Choice | undefined>(undefined);
  // A pod stays selected after its deletion.
  chosen.current = [...choices, chosen.current].find((choice) => choice && choice.label === given.source);
  const { hours, tail } = Object.hasOwn(ranges, given.range ?? "") ? ranges[given.range ?? ""] : ranges[""];
  const end = at ? Date.parse(at) : Date.now();
  const query: Query = {
    targets: chosen.current?.targets ?? targets, container: chosen.current?.container, tail, exits: true, lastFailure: Boolean(given.failure),
    grep, literal: !given.regexp, ignoreCase: true, follow: !at && !given.failure,
    until: at && !isNaN(end) ? new Date(end).toISOString() : at,
  };
  const since = hours && !isNaN(end) ? new Date(end - hours * 3_600_000).toISOString() : undefined;
  const save = () => download(name, namespace, { ...query, since }).then(setProblem, (error) => setProblem(capital(messageOf(error))));
  const narrowed = [given.regexp, given.source, given.range, given.failure].filter(Boolean).length;
  const toggle = (parameter: string, label: string) => (
    <label>
      <input type="checkbox" checked={Boolean(given[parameter])} onChange={(e) => amend({ [parameter]: e.currentTarget.checked ? "on" : "" })} />
      {label}
    </label>
  );
  return (
    <section class="logs">
      <p class={unfolded ? "row filters" : "row filters folded"}>
        <input
          class="grow" type="search" aria-label="Search logs" placeholder="Search logs" value={given.grep ?? ""}
          onInput={(e) => amend({ grep: e.currentTarget.value })}
        />
        <button class="unfold" aria-expanded={unfolded} onClick={() => setUnfolded(!unfolded)}>Filters{narrowed > 0 && ` (${narrowed})`}</button>
        {toggle("regexp", "Regular expression")}
        <label>
          {noun}{" "}
          <select value={chosen.current?.label ?? ""} onChange={(e) => amend({ source: e.currentTarget.value })}>
            <option value="">All</option>
            {[...new Set([...choices, chosen.current].flatMap((choice) => choice?.label ?? []))].sort().map((label) => (
              <option key={label} value={label}>{label}</option>
            ))}
          </select>
        </label>
        <label>
          Range{" "}
          <select value={given.range ?? ""} onChange={(e) => amend({ range: e.currentTarget.value })}>
            {Object.entries(ranges).map(([key, { label }]) => <option key={key} value={key}>{label}</option>)}
          </select>
        </label>
        {!targets.some(({ kind }) => routeKinds.includes(kind)) && toggle("failure", "Last failure only")}
        <button onClick={save}>Download</button>
      </p>
      {problem && <p class="strip" role="alert">{problem}</p>}
      <Lines key={JSON.stringify([query, hours])} namespace={namespace} query={{ ...query, since }} />
    </section>
  );
}

/** shortName drops the hash of a Deployment's revision from the name of a pod. */
const shortName = (pod: string) => pod.replace(/-[bcdfghjklmnpqrstvwxz2-9]{7,10}(-\w{5})$/, "$1");

/** sourceColours have no red and no yellow, which mark errors and warnings. */
const sourceColours = ["cyan", "magenta", "blue", "green"];

function Lines({ namespace, query }: { namespace: string; query: Query }) {
  const { entries, trailers, more, loaded, error } = useLogs(namespace, query, maxLines, longestLine);
  const box = useRef<HTMLPreElement>(null);
  /** pinned is whether the view follows new lines. Only scrolling up ends that: lines also move when they wrap differently. */
  const pinned = useRef(true);
  const top = useRef(0);
  const track = (pre: HTMLElement) => {
    const atEnd = pre.scrollHeight - pre.scrollTop - pre.clientHeight < 30;
    pinned.current = atEnd || (pinned.current && pre.scrollTop >= top.current);
    top.current = pre.scrollTop;
  };
  if (box.current) track(box.current); // the scroll event comes only with the next frame
  useLayoutEffect(() => {
    if (pinned.current) box.current!.scrollTo(0, box.current!.scrollHeight);
    top.current = box.current!.scrollTop;
  });
  useLayoutEffect(() => {
    const pre = box.current!;
    pre.scrollIntoView({ block: "nearest" }); // on a screen that is too low for all above it
    // A phone's keyboard or rotation changes the size, and must not hide the newest lines.
    const resized = new ResizeObserver(() => pinned.current && pre.scrollTo(0, pre.scrollHeight));
    resized.observe(pre);
    return () => resized.disconnect();
  }, []);
  const sources = useRef<string[]>([]).current;
  const colourOf = ({ workload }: Entry) => {
    if (!sources.includes(workload)) sources.push(workload);
    return sourceColours[sources.indexOf(workload) % sourceColours.length];
  };
  const incomplete = trailers.filter((trailer) => trailer.state !== "complete");
  const begins = Math.max(...trailers.map((trailer) => Date.parse(trailer.begins ?? "") || 0));
  const asked = query.since ?? (entries.length ? undefined : query.until);
  const several = new Set(entries.map((entry) => `${entry.workload}/${entry.container}`)).size > new Set(entries.map((e) => e.workload)).size;
  const none = `No ${query.grep ? "matching" : "log"} lines${incomplete.length ? " on the nodes that answered" : ""}.`;
  const newDay = (entry: Entry, i: number) => day(entry.at) !== day(i ? entries[i - 1].at : Date.now());
  return (
    <>
      <div role="status">
        {error && <p class="strip">{capital(error)}</p>}
        {incomplete.map((trailer) => <p class="strip" key={trailer.node}>{lacking(trailer)}</p>)}
      </div>
      <pre class="log" ref={box} role="group" aria-label="Logs" tabIndex={0} onScroll={(e) => track(e.currentTarget)}>
        {entries.length === 0 && !error && <span class="soft">{loaded ? none : "Searching…"}</span>}
        {entries.map((entry, i) => (
          <span key={entry.id} class={entry.note ? "note" : undefined}>
            {newDay(entry, i) && <b class="soft">{day(entry.at)}</b>}
            <span class="soft">{clock(entry.at)} </span>
            <span class={colourOf(entry)} title={entry.pod}>{shortName(entry.pod)}{several && `/${entry.container}`} </span>
            <Coloured parts={entry.parts} />
          </span>
        ))}
      </pre>
      <p class="soft small">
        {loaded && !error && (query.follow ? "Following. " : query.until && `Until ${when(query.until)}. `)}
        {more && `Showing the last ${count(entries.length, "line")}. Search, move the timeline or download to see older ones. `}
        {asked && begins > Date.parse(asked) && `Some nodes have logs only since ${when(begins)}.`}
      </p>
    </>
  );
}

/** LastFailure shows the last lines and the exit code of the container that failed last, even if its pod is gone. */
export function LastFailure({ namespace, target }: { namespace: string; target: Target }) {
  const until = Date.parse(route.value.at ?? "") ? new Date(route.value.at!).toISOString() : undefined;
  const query = { targets: [target], until, tail: 15, lastFailure: true, exits: true, follow: false, grep: "", literal: true, ignoreCase: false };
  const { entries } = useLogs(namespace, query, maxLines, longestLine);
  const last = entries.at(-1);
  if (!last) return null;
  return (
    <section>
      <h2>Last failure: {last.pod}/{last.container} at {when(last.at)}</h2>
      <pre>{entries.filter(({ pod, container }) => pod === last.pod && container === last.container).map((one) => <Coloured {...one} />)}</pre>
    </section>
  );
}

/** LastLines shows the end of a crashed container's log. */
export function LastLines({ namespace, pod, container, previous }: { namespace: string; pod: string; container: string; previous: boolean }) {
  const [text, setText] = useState("");
  const read = async () => {
    const query = { container, tailLines: "15", limitBytes: String(longestLine), previous: String(previous) };
    setText(await (await request(withQuery(`/api/v1/namespaces/${namespace}/pods/${pod}/log`, query))).text());
  };
  useEffect(() => poll(5000, read, () => {}), [pod, container, previous]); // the Logs tab shows why a log cannot be read
  const lines = text.trimEnd().split(/\r?\n/).map((line) => <Coloured parts={partsOf(line)} />);
  return text ? <section><h2>Last log lines of {container}</h2><pre>{lines}</pre></section> : null;
}
