/**
 * `cairn log add`: sends entries to a storage node in batches, moving to the next node if one does
 * not answer (docs/log.md). A batch is accepted whole or not at all, and adding it again is
 * harmless. Receipts are verified and then printed in the order of the entries, so stdout lists
 * exactly what is stored, and a nonzero exit status means that something is not. Busy and full
 * nodes are retried until no batch has got through for --timeout.
 */

import { mkdir, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { EngineError } from "../../engine/base/errors.ts";
import { openLogAccess } from "../../engine/client/log/client.ts";
import { bundleOffsets, encodeBundle, LENGTH_BYTES } from "../../engine/log/format/entry.ts";
import { leafHashesAt } from "../../engine/log/format/merkle.ts";
import { fileError } from "../../engine/os/write-file.ts";
import { command, contextWith } from "../cli/spec.ts";
import { BATCH_COUNT_MAX, type BatchPace } from "./add-pace.ts";
import {
  type AddWaitLevel,
  type BatchResult,
  BatchSender,
  type EntryBatch,
  type ReceiptLine,
} from "./add-sender.ts";
import { type EntryFormat, entryCountText, readEntries } from "./entries.ts";
import { logOption, nodeOption } from "./options.ts";
import { openReceiptCheck } from "./receipts.ts";

/** A batch stays well below the node's limit of 8 MiB. */
const BATCH_BYTES_MAX = 1_024 * 1_024;
/** Batches in flight at once, so that one is hashed and written while another is signed. */
const LANES = 4;
const PROGRESS_MS = 2_000;
const RECEIPT_MS = 10_000;
/** The default timeout of `--wait`: the delay within which a receipt promises, by default, a signed head. */
const MERGE_MS = 60_000;

export const logAdd = command({
  name: "log add",
  finishesUnread: true,
  summary: "Add entries to the log and print their receipts",
  args: [{ name: "file", many: true, description: "files, or - for stdin; each is one entry" }],
  options: [
    {
      name: "lines",
      type: "flag",
      description: "add each line as an entry, without its LF or CRLF",
    },
    { name: "pem", type: "flag", description: "add each certificate as an entry, in DER" },
    {
      name: "bundle",
      type: "flag",
      description: "read an entry bundle: each entry is preceded by a two-byte length",
    },
    {
      name: "wait",
      type: ["sequenced", "signed"],
      value: "sequenced|signed",
      description: "wait until each entry has its index, or its proof in a signed head",
    },
    {
      name: "proof-dir",
      type: "string",
      value: "DIR",
      description: "write each entry's HASH.tlog-proof to DIR; implies waiting until signed",
    },
    nodeOption,
    logOption,
    {
      name: "timeout",
      type: "duration",
      value: "TIME",
      description:
        "give up when no batch gets through for this long (default: 10s for receipts, 1m for --wait)",
    },
  ],
  errors: [
    "UNKNOWN_NODE",
    "LOG_ENTRY_TOO_LARGE",
    "LOG_ENCODING",
    "NOT_FOUND",
    "UNAVAILABLE",
    "TIMEOUT",
    "LOG_BUSY",
    "LOG_KIND",
    "LOG_STORAGE_QUORUM",
    "STORE_FULL",
  ],
  examples: [
    "cairn log add README.md",
    "cairn log add --pem /etc/ssl/certs/ca-certificates.crt --wait signed",
    "seq 1000 | cairn log add --lines -",
  ],
  async run(ctx) {
    const form = formOf(ctx.options);
    const proofDir = ctx.options["proof-dir"];
    const until: AddWaitLevel = proofDir !== undefined ? "signed" : (ctx.options.wait ?? "kept");
    if (ctx.args.file.length === 0)
      throw new EngineError("USAGE", "no file given; use - for stdin");
    if (ctx.args.file.filter((file) => file === "-").length > 1)
      throw new EngineError("USAGE", "stdin (-) can be given only once");
    const { timeout } = ctx.options;
    const access = await openLogAccess(contextWith(ctx, { timeoutMs: timeout ?? RECEIPT_MS }));
    if (proofDir !== undefined)
      await mkdir(proofDir, { recursive: true }).catch((cause: unknown) => {
        throw fileError(proofDir, cause);
      });
    const sender = new BatchSender(
      access,
      until,
      timeout ?? MERGE_MS,
      await openReceiptCheck(access, ctx.logLine),
    );
    const startedMs = performance.now();
    let notedMs = startedMs;
    let receipts = 0;
    const show = async ({ lines }: BatchResult): Promise<void> => {
      const nowMs = performance.now();
      if (receipts > 0 && nowMs - notedMs >= PROGRESS_MS) {
        notedMs = nowMs; // progress is printed only when another batch has arrived
        ctx.logLine(
          `${entryCountText(receipts)} kept, ${Math.round((receipts * 1_000) / (nowMs - startedMs))}/s`,
        );
      }
      try {
        if (proofDir !== undefined)
          await Promise.all(lines.map((line) => writeProof(proofDir, line)));
      } finally {
        // Print the receipts even if writing the proofs failed.
        await ctx.answer(
          lines.map(({ value }) => value),
          lines.map(({ text }) => text).join("\n"),
        );
        receipts += lines.length;
      }
    };
    const failure = await sendAll(
      batches(readEntries(ctx.args.file, form, ctx.logLine), sender.pace),
      sender,
      show,
    );
    if (failure === null) return;
    const kept =
      receipts === 0
        ? "no entry is known to be kept"
        : `${entryCountText(receipts)} kept: the receipts are on stdout`;
    throw new EngineError(failure.code, `${failure.message}; ${kept}`, { cause: failure });
  },
});

/** No fsync: a proof lost in a power cut can be requested again. */
async function writeProof(dir: string, { hash, proof }: ReceiptLine): Promise<void> {
  const file = join(dir, `${hash}.tlog-proof`);
  if (proof === null) return;
  await writeFile(file, proof).catch((cause: unknown) => {
    throw fileError(file, cause);
  });
}

function formOf({
  lines,
  pem,
  bundle,
}: {
  readonly lines: boolean;
  readonly pem: boolean;
  readonly bundle: boolean;
}): EntryFormat {
  if ([lines, pem, bundle].filter(Boolean).length > 1)
    throw new EngineError("BAD_OPTION", "--lines, --pem and --bundle are mutually exclusive");
  return lines ? "lines" : pem ? "pem" : bundle ? "bundle" : "whole";
}

/** Groups entries into batches. Yields null when the input is idle and nothing is left to send. */
async function* batches(
  entries: AsyncIterable<Uint8Array | null>,
  pace: BatchPace,
): AsyncGenerator<EntryBatch | null> {
  let open: Uint8Array[] = [];
  let bytes = 0;
  for await (const entry of entries) {
    const size = LENGTH_BYTES + (entry?.length ?? 0);
    if (
      entry === null ||
      open.length === BATCH_COUNT_MAX ||
      (open.length > 0 && bytes + size > BATCH_BYTES_MAX)
    ) {
      yield* open.length === 0 ? [null] : paced(open, pace);
      open = [];
      bytes = 0;
    }
    if (entry === null) continue;
    open.push(entry);
    bytes += size;
  }
  if (open.length > 0) yield* paced(open, pace);
}

/** Divides entries that have been read and checked into batches of the size that the nodes take now. */
function* paced(entries: Uint8Array[], pace: BatchPace): Generator<EntryBatch> {
  while (entries.length > 0) yield batchOf(entries.splice(0, pace.count));
}

function batchOf(entries: readonly Uint8Array[]): EntryBatch {
  const bundle = encodeBundle(entries);
  const offsets = bundleOffsets(bundle);
  return { bundle, offsets, count: entries.length, hashes: leafHashesAt(bundle, offsets) };
}

/** Sends all batches and shows their receipts in input order, even after a failure. Returns the first failure. */
async function sendAll(
  all: AsyncIterable<EntryBatch | null>,
  sender: BatchSender,
  show: (sent: BatchResult) => Promise<void>,
): Promise<EngineError | null> {
  const underWay: Promise<void>[] = [];
  let failure: EngineError | null = null;
  const settle = async (
    sending: Promise<BatchResult>,
    before: Promise<void> | undefined,
  ): Promise<void> => {
    const sent = await sending;
    await before;
    failure ??= sent.failure;
    try {
      await show(sent);
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      failure ??= error;
    }
  };
  try {
    for await (const batch of all) {
      if (underWay.length === LANES) await underWay.shift();
      if (failure !== null) break;
      if (batch !== null) underWay.push(settle(sender.send(batch), underWay.at(-1)));
    }
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    failure ??= error;
  }
  await underWay.at(-1);
  return failure;
}
