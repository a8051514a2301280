/**
 * `cairn log tail`: prints entries as they are signed. Everything printed is proven to be in the
 * log: each head's signature is verified, its tiles are checked against its root, each entry is
 * checked against its leaf hash, and each head must extend the previous one.
 */
import { X509Certificate } from "node:crypto";
import { equalBytes, toBase64, toHex, tryFromUtf8 } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { followCluster } from "../../engine/client/follow.ts";
import { openLogAccess, quickLogAddresses } from "../../engine/client/log/client.ts";
import { freshestLogSource, readHead } from "../../engine/client/log/head.ts";
import { type ProvenEntry, ProvenTiles } from "../../engine/client/log/proven-tiles.ts";
import type { Checkpoint } from "../../engine/log/format/checkpoint.ts";
import { BUNDLE_WIDTH } from "../../engine/log/format/entry.ts";
import type { Vkey } from "../../engine/log/format/note.ts";
import type { LogSource } from "../../engine/log/format/verify.ts";
import { pause } from "../../engine/os/pause.ts";
import { type Context, command, contextWith } from "../cli/spec.ts";
import { nullIfAborted, raceAbort } from "../cli/until-aborted.ts";
import { logOption, nodeOption } from "./options.ts";

/** The default number of entries, as with `tail`. */
const LAST_COUNT = 10;
const POLL_MS = 250;
const SEARCH_MS = 3_000;

export const logTail = command({
  name: "log tail",
  summary: "Print and verify the newest signed entries",
  args: [],
  options: [
    {
      name: "from",
      type: "count",
      value: "N",
      description: `start at this index (default: the last ${LAST_COUNT} entries)`,
    },
    { name: "text", type: "flag", description: "decode certificates, JSON and other text" },
    {
      name: "follow",
      short: "f",
      type: "flag",
      description: "keep printing entries as they are signed, until interrupted",
    },
    nodeOption,
    logOption,
  ],
  errors: [
    "UNKNOWN_NODE",
    "UNAVAILABLE",
    "LOG_RANGE",
    "LOG_SIGNATURE",
    "LOG_ROOT_MISMATCH",
    "LOG_ENTRY_MISMATCH",
    "LOG_ENCODING",
  ],
  examples: ["cairn log tail", "cairn log tail --from 0 --text", "cairn log tail --follow --json"],
  async run(ctx) {
    if (!ctx.options.follow) return tail(ctx);
    await nullIfAborted(tail(ctx, ctx.signal), ctx.signal);
  },
});

type TailContext = Pick<Context, "cluster" | "timeoutMs" | "answer"> & {
  readonly options: {
    readonly from: number | undefined;
    readonly text: boolean;
    readonly log: string;
    readonly node: string | undefined;
  };
};

/** Prints the signed entries and, given a `signal`, follows the log until it aborts. That also aborts hung reads. */
async function tail(ctx: TailContext, signal?: AbortSignal): Promise<void> {
  const { from, text } = ctx.options;
  const isOver = (): boolean => signal?.aborted === true;
  using cluster = signal && (await followCluster(ctx.cluster));
  const opening = openLogAccess(contextWith(ctx, { cluster: cluster ?? ctx.cluster }));
  const access = signal === undefined ? await opening : await raceAbort(opening, signal);
  if (access === null) return;
  let source = freshestLogSource(access, signal);
  let { checkpoint: head } = await readHead(source, access.vkey);
  let next = from ?? Math.max(0, head.size - LAST_COUNT);
  if (next > head.size && signal === undefined)
    throw new EngineError("LOG_RANGE", `--from ${next}: the log has ${head.size} signed entries`);
  let shown: Checkpoint | null = null;
  const showNew = async (): Promise<void> => {
    const tiles = await ProvenTiles.open(source, head);
    if (shown !== null) await mustExtend(tiles, shown);
    shown = head;
    while (next < head.size && !isOver()) {
      const to = Math.min(head.size, (Math.floor(next / BUNDLE_WIDTH) + 1) * BUNDLE_WIDTH);
      const entries = await tiles.entries(next, to);
      await ctx.answer(
        entries.map((each) => entryRow(each, text)),
        entries.map((each) => entryLine(each, text)).join("\n"),
      );
      next = to;
    }
  };
  const isAllShown = (): boolean => shown === head && next >= head.size;
  if (signal === undefined) return showNew();
  while (!isOver()) {
    if (!isAllShown()) await nullIfUnavailable(showNew());
    await pause(POLL_MS, signal);
    if (isOver()) return;
    const newer = await nullIfUnavailable(newerHead(head, source, access.vkey));
    head = newer ?? head;
    // The frontends may have been replaced, or have been down at the start.
    const searches = newer === null && ctx.options.node === undefined;
    const found = searches
      ? await nullIfUnavailable(quickLogAddresses(access.cluster, SEARCH_MS))
      : null;
    if (found !== null) source = freshestLogSource({ ...access, ...found }, signal);
  }
}

/** Returns null if no frontend answers. A brief outage is not fatal: the next poll continues from here. */
async function nullIfUnavailable<T>(work: Promise<T>): Promise<T | null> {
  try {
    return await work;
  } catch (error) {
    if (error instanceof EngineError && (error.code === "UNAVAILABLE" || error.code === "TIMEOUT"))
      return null;
    throw error;
  }
}

/** Reads the served head, and returns the larger of it and `head`. A lagging frontend is not a rollback. */
async function newerHead(head: Checkpoint, source: LogSource, vkey: Vkey): Promise<Checkpoint> {
  const { checkpoint: found } = await readHead(source, vkey);
  if (found.size === head.size && !equalBytes(found.root, head.root))
    throw new EngineError(
      "LOG_HEAD_FORK",
      `size ${head.size}: one head has root ${toHex(head.root)}, another ${toHex(found.root)}`,
    );
  return found.size > head.size ? found : head;
}

async function mustExtend(tiles: ProvenTiles, old: Checkpoint): Promise<void> {
  const root = await tiles.compute((reader) => reader.rootAt(old.size));
  if (!equalBytes(root, old.root))
    throw new EngineError(
      "LOG_HEAD_FORK",
      `size ${tiles.head.size} has root ${toHex(root)} at size ${old.size}, but the earlier head had ${toHex(old.root)}`,
    );
}

// ------------------------------------------------------------------ formatting

type Readable =
  | {
      readonly kind: "certificate";
      readonly subject: string;
      readonly issuer: string;
      readonly validFrom: string;
      readonly validTo: string;
      readonly serial: string;
    }
  | { readonly kind: "json"; readonly text: string; readonly value: unknown }
  | { readonly kind: "text"; readonly text: string }
  | { readonly kind: "bytes" };

export const entryRow = ({ index, leafHash, entry }: ProvenEntry, withText: boolean): object => ({
  index,
  leafHash: toHex(leafHash),
  bytes: entry.length,
  entry: toBase64(entry),
  ...(withText ? { content: describeEntry(entry) } : {}),
});

export function entryLine({ index, leafHash, entry }: ProvenEntry, withText: boolean): string {
  return withText
    ? `${index}  ${readableLine(describeEntry(entry), entry)}`
    : `${index}  ${toHex(leafHash)}  ${entry.length}`;
}

export function describeEntry(entry: Uint8Array): Readable {
  const certificate = certificateOf(entry);
  if (certificate !== null) return certificate;
  const text = printable(entry);
  if (text === null) return { kind: "bytes" };
  if (/^[[{]/.test(text)) {
    try {
      return { kind: "json", text, value: JSON.parse(text) };
    } catch {
      // The text only starts like JSON.
    }
  }
  return { kind: "text", text };
}

function certificateOf(entry: Uint8Array): Readable | null {
  if (entry[0] !== 0x30) return null; // a certificate begins with DER's SEQUENCE tag
  try {
    const { subject, issuer, validFromDate, validToDate, serialNumber } = new X509Certificate(
      entry,
    );
    const [validFrom, validTo] = [validFromDate, validToDate].map((date) => date.toISOString()) as [
      string,
      string,
    ];
    return {
      kind: "certificate",
      subject: oneLine(subject),
      issuer: oneLine(issuer),
      validFrom,
      validTo,
      serial: serialNumber.toLowerCase(),
    };
  } catch {
    return null; // not a certificate after all
  }
}

/** Puts a certificate's subject or issuer on one line. It is untrusted, and must not fake a line of output. */
const oneLine = (name: string | undefined): string =>
  (name ?? "")
    .split("\n")
    .map((part) => part.replaceAll(CONTROL, "�"))
    .join(", ");

const CONTROL = /[\p{Cc}\p{Cf}\u2028\u2029]/gu;

/** The entry as text, or null if it is not UTF-8 or has control characters other than tabs and line ends. */
function printable(entry: Uint8Array): string | null {
  const text = tryFromUtf8(entry);
  if (text === null) return null;
  return text.replaceAll(/[\t\r\n]/g, "").search(CONTROL) < 0 ? text : null;
}

function readableLine(content: Readable, entry: Uint8Array): string {
  switch (content.kind) {
    case "certificate":
      return `certificate ${content.subject}\n    issuer ${content.issuer}\n    valid ${content.validFrom} to ${content.validTo}, serial ${content.serial}`;
    case "json": // printed as written: a number may have more digits than we can represent
    case "text":
      return content.text
        .trimEnd()
        .replaceAll(/\r(?!\n)/g, "\\r") // on a terminal it would overwrite the line
        .replaceAll("\n", "\n    ");
    default:
      return `${entry.length} bytes  ${toHex(entry.subarray(0, 32))}${entry.length > 32 ? "…" : ""}`;
  }
}
