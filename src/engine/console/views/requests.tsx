/**
 * The record of requests: a search in that of the cluster, and the lines about one object.
 */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { sizeText } from "../../base/text.ts";
import { OUTCOMES, type RequestFilter } from "../../requests/filter.ts";
import { LINE_KINDS, type RequestLine } from "../../requests/line.ts";
import type { RequestPage } from "../../requests/search.ts";
import {
  callerText,
  dataBytesOf,
  joinedNodes,
  missingTexts,
  reachText,
  remarkText,
  targetText,
} from "../../requests/words.ts";
import { callOperation, fetchReport, may, nowMs, requireSession } from "../api/session.ts";
import { Button, Field, SafeText, Section, Table, timeText } from "../parts/elements.tsx";
import { usePages } from "../parts/state.ts";

const PAGE_LINES = 50;
const AGES_MS: Readonly<Record<string, number>> = {
  "the last hour": 3_600_000,
  "the last day": 86_400_000,
  "the last week": 604_800_000,
};

export const maySeeRequests = (): boolean => may("admin:ServerTrace");

/** The admin token shows the lines of every service, and a key those of S3. */
const fetchPage = (query: Record<string, string>, signal: AbortSignal): Promise<RequestPage> =>
  requireSession().token === null
    ? callOperation("GET cairn-requests", query)
    : fetchReport(`requests?${new URLSearchParams(query)}`, signal);

function Lines({ filter }: { filter: RequestFilter }): JSX.Element {
  const [nodes, setNodes] = useState<RequestPage["nodes"] | null>(null);
  const pages = usePages(async (from: string | undefined, signal) => {
    const items: RequestLine[] = [];
    let [next, told]: [string | null, RequestPage["nodes"]] = [from ?? "", []];
    while (next !== null && items.length < PAGE_LINES && !signal.aborted) {
      const limit = String(PAGE_LINES - items.length);
      const page: RequestPage = await fetchPage(
        { filter: JSON.stringify(filter), limit, cursor: next },
        signal,
      );
      items.push(...page.lines);
      [next, told] = [page.next, joinedNodes(told, page.nodes)];
    }
    if (!signal.aborted) setNodes(told);
    return { items, next };
  });
  const row = (line: RequestLine): JSX.Element => {
    const { bucket, object: key, durationMs } = line;
    const bytes = dataBytesOf(line);
    const place = bucket && key ? { bucket, key } : undefined;
    return (
      <tr>
        <th>
          <SafeText text={line.operation} /> <SafeText text={targetText(line)} to={place} />
          <br />
          <small>
            <SafeText text={remarkText(line)} />
          </small>
        </th>
        <td>
          <SafeText text={callerText(line)} />
          <br />
          <small title={line.agent}>
            <SafeText text={line.client ?? ""} />
          </small>
        </td>
        <td>
          {line.status}
          <br />
          <small>
            {[bytes > 0 && sizeText(bytes), durationMs !== undefined && `${durationMs} ms`]
              .filter(Boolean)
              .join(", ")}
          </small>
        </td>
        <td>
          {timeText(line.timeMs)}
          <br />
          <small>
            <SafeText text={line.id} />
          </small>
        </td>
      </tr>
    );
  };
  return (
    <>
      {missingTexts(nodes ?? [], timeText).map((text) => (
        <p key={text} class="note warn">
          <SafeText text={text} />
        </p>
      ))}
      <Table
        pages={pages}
        columns={["Request", "By", "Status", "Time and ID"]}
        empty="No line of the record matches."
      >
        {row}
      </Table>
      {nodes && <small class="muted">{reachText(nodes, timeText)}</small>}
    </>
  );
}

/** The changes of an object, and the refused requests for it. It is shown for a deleted object too. */
export const ObjectRequests = ({
  bucket,
  name,
}: {
  bucket: string;
  name: string;
}): JSX.Element | null =>
  maySeeRequests() ? (
    <Section title="Requests">
      <Lines filter={{ bucket, object: name }} />
    </Section>
  ) : null;

const Choice = (props: { label: string; name: string; words: readonly string[] }): JSX.Element => (
  <label class="field">
    <span>{props.label}</span>
    <select name={props.name}>
      <option value="">any</option>
      {props.words.map((word) => (
        <option key={word}>{word}</option>
      ))}
    </select>
  </label>
);

function filterIn(form: HTMLFormElement): RequestFilter {
  const given = [...new FormData(form)].map(([name, value]) => [name, String(value)] as const);
  const {
    age = "",
    object,
    ...others
  } = Object.fromEntries(given.filter(([, value]) => value.trim() !== ""));
  const ageMs = AGES_MS[age];
  return {
    ...Object.fromEntries(Object.entries(others).map(([name, value]) => [name, value.trim()])),
    ...(object !== undefined && { object, isPrefix: object.endsWith("/") }),
    ...(ageMs !== undefined && { sinceMs: Math.round(nowMs()) - ageMs }),
  };
}

export function Requests(): JSX.Element {
  const [search, setSearch] = useState<{ filter: RequestFilter; number: number }>({
    filter: {},
    number: 0,
  });
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    setSearch({
      filter: filterIn(event.currentTarget as HTMLFormElement),
      number: search.number + 1,
    });
  };
  return (
    <>
      <h1>Requests</h1>
      <form class="panel filters" aria-label="Search the requests" onSubmit={submit}>
        <Field label="Bucket" name="bucket" />
        <Field label="Object or folder/" name="object" />
        <Field label="Key or user" name="credential" />
        <Field label="Request ID" name="id" />
        <Choice label="Kind" name="kind" words={LINE_KINDS} />
        <Choice label="Outcome" name="outcome" words={OUTCOMES} />
        <Choice label="Time" name="age" words={Object.keys(AGES_MS)} />
        <Button type="submit" class="primary" label="Search" />
      </form>
      <section class="panel stack" aria-label="Found requests">
        <Lines key={search.number} filter={search.filter} />
      </section>
    </>
  );
}
