/**
 * What a client needs of the cluster: the S3 address of the node that served the page, and the log's
 * verifier key. It also says how much the buckets hold.
 */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { pluralized, sizeText } from "../base/text.ts";
import type { RouteReader } from "./feed.ts";

type Addresses = Readonly<Record<"S3 address" | "Verifier key", string | null | undefined>>;

type Tally = { readonly count: number; readonly bytes: number };
type UsagePage = Record<"current" | "older" | "parts", Tally> & { readonly next: string | null };

/** The time limit for counting the buckets' usage. The node must scan rows, so this is requested only once. */
const COUNTING_MS = 2_000;
const BUCKETS_PAGE = 1_000;

/** How much the buckets hold, or null if the reader may not request that. */
async function storedText(read: RouteReader): Promise<string | null> {
  const listed = await read<{ buckets: string[] }>("s3/buckets");
  if ("kind" in listed) return null;
  const untilMs = performance.now() + COUNTING_MS;
  const sum = { count: 0, bytes: 0, isComplete: listed.buckets.length < BUCKETS_PAGE };
  for (const bucket of listed.buckets) {
    const isLate = performance.now() > untilMs;
    const usage = isLate ? null : await read<UsagePage>(`s3/usage?bucket=${bucket}`);
    if (usage === null || "kind" in usage || usage.next !== null) sum.isComplete = false;
    if (usage === null || "kind" in usage) continue;
    sum.count += usage.current.count;
    sum.bytes += usage.current.bytes + usage.older.bytes + usage.parts.bytes;
  }
  return `${sum.isComplete ? "" : "at least "}${sizeText(sum.bytes)} in ${pluralized(sum.count, "object")}`;
}

/** Shows the addresses. They are fetched again when `isReady` changes, since a starting node lacks them. */
export function Addresses({ read, isReady }: { read: RouteReader; isReady: boolean }): JSX.Element {
  const [addresses, setAddresses] = useState<Addresses | null>(null);
  const [stored, setStored] = useState<string | null>(null);
  useEffect(() => {
    void storedText(read).then(setStored);
    void Promise.all([
      read<{ url: string | null }>("s3/status"),
      read<{ log: { vkey: string } | null }>("status"),
    ]).then(([s3, status]) =>
      setAddresses({
        "S3 address": "kind" in s3 ? null : s3.url,
        "Verifier key": "kind" in status ? null : status.log?.vkey,
      }),
    );
  }, [read, isReady]);
  return (
    <dl class="panel" id="addresses">
      {Object.entries({ ...addresses, ...(stored && { "Stored in buckets": stored }) }).map(
        ([name, value]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd class="text">{value ?? "–"}</dd>
          </div>
        ),
      )}
    </dl>
  );
}
