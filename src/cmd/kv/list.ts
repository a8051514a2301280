/**
 * `cairn kv list`, which `kv get --prefix` is too: the keys with a prefix, page by page (docs/store.md).
 */
import { fromUtf8, utf8 } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import {
  argumentBytes,
  ESCAPING_HELP,
  encodeKey,
  escapeCell,
  parseEscapedKey,
  requestKv,
} from "../../engine/client/kv.ts";
import { type Context, command } from "../cli/spec.ts";

export const KV_ERRORS = [
  "PAXOS_NO_QUORUM",
  "PAXOS_OUTCOME_UNKNOWN",
  "NOT_READY",
  "UNAVAILABLE",
  "TIMEOUT",
  "NOT_FOUND",
] as const;

/** The options of `kv list` that `kv get` has too. */
export const listingOptions = [
  { name: "limit", type: "count", value: "N", description: "list at most N keys (default: all)" },
  { name: "keys-only", type: "flag", description: "print only the keys" },
  {
    name: "values-only",
    spellings: ["print-value-only"],
    type: "flag",
    description: "print only the values",
  },
  {
    name: "count",
    spellings: ["count-only"],
    type: "flag",
    description: "print only how many keys there are",
  },
  {
    name: "local",
    type: "flag",
    description: "read the local state of one node, which may be stale",
  },
] as const;

type Listing = Context<typeof listingOptions>["options"] & {
  readonly after?: string | undefined;
  readonly "read-version"?: boolean;
};

type Row = {
  readonly key?: string;
  readonly keyBase64?: string;
  readonly version: number;
  readonly value?: string;
  readonly valueBase64?: string;
  /** The number of keys that the line stands for, if the node has counted them. Its key is the last one. */
  readonly count?: number;
};

/** The most keys that a node lists in one response. */
const PAGE_COUNT = 1_024;

/** A larger limit is left out of a request, since no page reaches it. */
const LIMIT_MAX = 1_000_000_000;

const WATCH_NOTICE =
  "To miss no change, pass the version from --read-version to `kv watch --from`.";

export const kvList = command({
  name: "kv list",
  summary: "List keys with their versions and values, in key order",
  details: `${ESCAPING_HELP}\n--timeout applies to each page of ${PAGE_COUNT} keys, so a long scan may take longer. All pages are of one revision, except with --local in a store that has none.\n${WATCH_NOTICE}`,
  args: [{ name: "prefix", optional: true, description: "only keys with this prefix" }],
  options: [
    {
      name: "after",
      type: "string",
      value: "KEY",
      description: "start after this key, written as an earlier scan printed it",
    },
    ...listingOptions,
    {
      name: "read-version",
      type: "flag",
      description: "first print the version at which the first page was read",
    },
  ],
  errors: KV_ERRORS,
  examples: [
    "cairn kv list",
    "cairn kv list users/ --limit 10 --json",
    "cairn kv list users/ --count",
    "cairn kv list users/ --read-version",
  ],
  run: (ctx) => listKeys(ctx, ctx.args.prefix ?? "", ctx.options),
});

/** Throws USAGE if the options ask for several forms of output. */
export function checkOneForm(listing: Listing): void {
  if ([listing["keys-only"], listing["values-only"], listing.count].filter(Boolean).length > 1)
    throw new EngineError("USAGE", "pass only one of --keys-only, --values-only and --count");
}

export async function listKeys(
  ctx: Pick<Context, "cluster" | "timeoutMs" | "answer" | "logLine">,
  prefix: string,
  listing: Listing,
): Promise<void> {
  const { after, limit = Number.POSITIVE_INFINITY, local } = listing;
  if (limit < 1) throw new EngineError("BAD_OPTION", "--limit 0: expected at least 1");
  checkOneForm(listing);
  const query = `prefix=${encodeKey(argumentBytes("the prefix", prefix))}${local ? "&consistency=local" : ""}`;
  const only = listing.count ? "&only=count" : listing["keys-only"] ? "&only=keys" : "";
  let behind = after === undefined ? "" : `&after=${encodeKey(parseEscapedKey(after))}`;
  let headers: Record<string, string> = {};
  /** The revision to ask for. With 0, a store that has no revisions begins to keep them. */
  let revision: number | null = null;
  let isFirst = true;
  let count = 0;
  for (;;) {
    const left = limit > LIMIT_MAX ? "" : `&limit=${limit - count}`;
    const path = `?${query}${only}${behind}${left}${revision === null ? "" : `&revision=${revision}`}`;
    const cluster = await resolveCluster(ctx.cluster);
    const { body, hasMore, header } = await requestKv(
      cluster,
      { method: "GET", path, headers },
      ctx.timeoutMs,
    );
    const page = parseRows(body);
    if (isFirst) {
      const hasPages = hasMore && (page[0]?.count ?? page.length) < limit;
      if (hasPages && header("x-cairn-revision") === 0 && revision === null && !local) {
        revision = 0;
        continue;
      }
      isFirst = false;
      revision = header("x-cairn-revision") || null;
      const readVersion = header("x-cairn-read-version");
      if (listing["read-version"]) await ctx.answer({ readVersion }, String(readVersion));
      // With --local, the next page may come from a node that lags.
      headers = { "x-cairn-min-version": String(readVersion) };
    }
    const shown = listing.count ? [] : page.map((row) => shownRow(row, listing));
    await ctx.answer(
      shown.map(({ row }) => row),
      shown.map(({ text }) => `${text}\n`).join(""),
    );
    for (const row of page) count += row.count ?? 1;
    const last = page.at(-1);
    if (!hasMore || last === undefined) break;
    if (count === limit) {
      ctx.logLine(
        `more keys remain (--limit is ${limit}); pass the last key to \`kv list --after\` to continue`,
      );
      break;
    }
    behind = `&after=${encodeKey(keyOf(last))}`;
  }
  if (listing.count) await ctx.answer({ count }, String(count));
}

function shownRow(row: Row, listing: Listing): { readonly row: object; readonly text: string } {
  const { key, keyBase64, version, value, valueBase64 } = row;
  const [keyText, valueText] = [escapeCell(key, keyBase64), escapeCell(value, valueBase64)];
  if (listing["keys-only"]) return { row: { key, keyBase64 }, text: keyText };
  if (listing["values-only"]) return { row: { value, valueBase64 }, text: valueText };
  return { row, text: `${keyText}\t${version}\t${valueText}` };
}

const keyOf = ({ key = "", keyBase64 }: Row): Uint8Array =>
  keyBase64 === undefined ? utf8(key) : Uint8Array.fromBase64(keyBase64);

const parseRows = (body: Uint8Array): Row[] =>
  fromUtf8(body)
    .split("\n")
    .filter((line) => line !== "")
    .map((line) => JSON.parse(line) as Row);
