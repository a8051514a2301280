/**
 * `cairn log add`: sends entries to a storage node in batches, moving to the next node if one does
 * not answer (docs/log.md). A batch is accepted whole or not at all, and adding it again is
 * harmless. Receipts are verified and then printed in the order of the entries, so stdout lists
 * exactly what is stored, and a nonzero exit status means that something is not. Busy and full
 * nodes are retried until --timeout, which applies to each batch.
 */

import { mkdir, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { toHex } from "../../engine/base/bytes.ts";
import { EngineError, errorTable } from "../../engine/base/errors.ts";
import { HASH_BYTES } from "../../engine/base/ids.ts";
import { submitterOf } from "../../engine/client/cluster.ts";
import {
  askedFirst,
  askLog,
  type LogAccess,
  openLogAccess,
  worstOf,
} from "../../engine/client/log.ts";
import type { Checkpoint } from "../../engine/log/format/checkpoint.ts";
import { bundleOf, bundleOffsets, LENGTH_BYTES } from "../../engine/log/format/entry.ts";
import { leafHashesAt } from "../../engine/log/format/merkle.ts";
import type { Vkey } from "../../engine/log/format/note.ts";
import { checkInclusion } from "../../engine/log/format/proof.ts";
import { type LogProof, openProof, parseProof } from "../../engine/log/format/proof-file.ts";
import type { Receipted } from "../../engine/log/merge/storage/check-receipt.ts";
import { fileError } from "../../engine/node/os/write-file.ts";
import { command } from "../cli/spec.ts";
import { countedEntries, type EntryForm, readEntries } from "./entries.ts";
import { logOption } from "./options.ts";
import { openReceiptCheck, type ReceiptCheck } from "./receipts.ts";

/** One signature covers 256 entries, one commit many batches: large enough for both, small against the node's 8 MiB. */
const BATCH_COUNT_MAX = 4_096;
const BATCH_BYTES_MAX = 1_024 * 1_024;
/** Batches in flight at once, so that one is hashed and written while another is signed. */
const LANES = 4;
/** A receipt is about a kilobyte, its proof two or three. */
const ANSWER_BYTES_MAX = 64 * 1_024 * 1_024;
const RETRY_MS = 100;
/** The share of one node's time that it may spend waiting before it returns 202. */
const WAIT_SHARE = 0.8;
const WAIT_MS_MAX = 30_000;
const ATTEMPT_MS_MIN = 250;
const PROGRESS_MS = 2_000;

type Until = "kept" | "sequenced" | "signed";
/** `offsets` holds the start of each record, then the end of the bundle. */
type Batch = {
  readonly bundle: Uint8Array;
  readonly offsets: Uint32Array;
  readonly count: number;
  readonly hashes: Uint8Array;
};
type Line = {
  readonly text: string;
  readonly value: object;
  readonly hash: string;
  readonly proof: string | null;
};
/** `lines` is empty if nothing is known to be stored. */
type Sent = { readonly lines: readonly Line[]; readonly failure: EngineError | null };

export const logAdd = command({
  name: "log add",
  finishesUnread: true,
  summary: "Add entries to the log and print their receipts",
  args: [{ name: "file", many: true, means: "files, or - for stdin; each is one entry" }],
  options: [
    {
      name: "lines",
      form: "flag",
      means: "add each line as an entry, without its LF or CRLF",
    },
    { name: "pem", form: "flag", means: "add each certificate as an entry, in DER" },
    {
      name: "bundle",
      form: "flag",
      means: "read an entry bundle: each entry is preceded by a two-byte length",
    },
    {
      name: "wait",
      form: ["sequenced", "signed"],
      value: "sequenced|signed",
      means: "wait until each entry has its index, or its proof in a signed head",
    },
    {
      name: "proof-dir",
      form: "string",
      value: "DIR",
      means: "write each entry's HASH.tlog-proof to DIR; implies waiting until signed",
    },
    logOption,
  ],
  errors: [
    "LOG_ENTRY_TOO_LARGE",
    "LOG_ENCODING",
    "NOT_FOUND",
    "UNAVAILABLE",
    "TIMEOUT",
    "LOG_BUSY",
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
    const until: Until = proofDir !== undefined ? "signed" : (ctx.options.wait ?? "kept");
    if (ctx.args.file.length === 0)
      throw new EngineError("USAGE", "no file given; use - for stdin");
    if (ctx.args.file.filter((file) => file === "-").length > 1)
      throw new EngineError("USAGE", "stdin (-) can be given only once");
    const access = await openLogAccess(ctx);
    if (proofDir !== undefined)
      await mkdir(proofDir, { recursive: true }).catch((cause: unknown) => {
        throw fileError(proofDir, cause);
      });
    const sender = new Sender(access, until, await openReceiptCheck(access, ctx.note));
    const startedMs = performance.now();
    let notedMs = startedMs;
    let receipts = 0;
    const show = async ({ lines }: Sent): Promise<void> => {
      const nowMs = performance.now();
      if (receipts > 0 && nowMs - notedMs >= PROGRESS_MS) {
        notedMs = nowMs; // only when more has arrived: after the last batch the command ends
        ctx.note(
          `${countedEntries(receipts)} kept, ${Math.round((receipts * 1_000) / (nowMs - startedMs))}/s`,
        );
      }
      try {
        if (proofDir !== undefined)
          await Promise.all(lines.map((line) => writeProof(proofDir, line)));
      } finally {
        // print the receipts even if writing the proofs failed
        await ctx.answer(
          lines.map(({ value }) => value),
          lines.map(({ text }) => text).join("\n"),
        );
        receipts += lines.length;
      }
    };
    const failure = await sendAll(
      batches(readEntries(ctx.args.file, form, ctx.note)),
      sender,
      show,
    );
    if (failure === null) return;
    const kept =
      receipts === 0
        ? "no entry is known to be kept"
        : `${countedEntries(receipts)} kept: the receipts are on stdout`;
    throw new EngineError(failure.code, `${failure.message}; ${kept}`, { cause: failure });
  },
});

/** No fsync: a proof lost in a power cut can be requested again. */
async function writeProof(dir: string, { hash, proof }: Line): Promise<void> {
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
}): EntryForm {
  if ([lines, pem, bundle].filter(Boolean).length > 1)
    throw new EngineError("BAD_OPTION", "--lines, --pem and --bundle are mutually exclusive");
  return lines ? "lines" : pem ? "pem" : bundle ? "bundle" : "whole";
}

/** Yields null when the input is idle and nothing is left to send. */
async function* batches(entries: AsyncIterable<Uint8Array | null>): AsyncGenerator<Batch | null> {
  let open: Uint8Array[] = [];
  let bytes = 0;
  for await (const entry of entries) {
    const size = LENGTH_BYTES + (entry?.length ?? 0);
    if (
      entry === null ||
      open.length === BATCH_COUNT_MAX ||
      (open.length > 0 && bytes + size > BATCH_BYTES_MAX)
    ) {
      yield open.length === 0 ? null : batchOf(open);
      open = [];
      bytes = 0;
    }
    if (entry === null) continue;
    open.push(entry);
    bytes += size;
  }
  if (open.length > 0) yield batchOf(open);
}

function batchOf(entries: readonly Uint8Array[]): Batch {
  const bundle = bundleOf(entries);
  const offsets = bundleOffsets(bundle);
  return { bundle, offsets, count: entries.length, hashes: leafHashesAt(bundle, offsets) };
}

/** Shows stored entries in order, even after a failure. Returns the first failure. */
async function sendAll(
  all: AsyncIterable<Batch | null>,
  sender: Sender,
  show: (sent: Sent) => Promise<void>,
): Promise<EngineError | null> {
  const underWay: Promise<void>[] = [];
  let failure: EngineError | null = null;
  const settle = async (
    sending: Promise<Sent>,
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

class Sender {
  private readonly access: LogAccess;
  private readonly until: Until;
  /** Storage nodes, in the order in which to try them. */
  private addresses: readonly string[];
  private readonly checker: LineChecker;

  constructor(access: LogAccess, until: Until, checkReceipt: ReceiptCheck) {
    this.access = access;
    this.until = until;
    this.addresses = access.addresses;
    this.checker = new LineChecker(access.vkey, checkReceipt);
  }

  /** Operational errors are returned in `failure`, never thrown. */
  async send(batch: Batch): Promise<Sent> {
    const untilMs = performance.now() + this.access.timeoutMs;
    let kept: readonly Line[] = [];
    let failure: EngineError | null = null;
    do {
      const failures: EngineError[] = [];
      const order = this.addresses;
      for (const [at, address] of order.entries()) {
        const leftMs = untilMs - performance.now();
        if (leftMs <= 0) break;
        try {
          const { lines, isDone } = await this.ask(
            address,
            batch,
            Math.max(ATTEMPT_MS_MIN, leftMs / (order.length - at)),
          );
          this.prefer(address);
          if (isDone) return { lines, failure: null };
          kept = lines;
          break; // this node has the entries, so keep waiting at it
        } catch (error) {
          if (!(error instanceof EngineError)) throw error;
          // It is not a storage node, or does not know this token.
          if (error.code === "NOT_FOUND" || error.code === "NOT_ALLOWED")
            this.addresses = this.addresses.filter((each) => each !== address);
          else if (!errorTable[error.code].retryable) return { lines: kept, failure: error };
          // While storage nodes are left, their failures are the cause.
          if (error.code !== "NOT_FOUND" || this.addresses.length === 0) failures.push(error);
        }
      }
      if (failures.length > 0) failure = worstOf(failures);
      if (kept.length === 0) await Bun.sleep(RETRY_MS);
    } while (performance.now() < untilMs && this.addresses.length > 0);
    if (kept.length === 0)
      return {
        lines: kept,
        failure: failure ?? new EngineError("UNAVAILABLE", "no storage node was asked"),
      };
    return {
      lines: kept,
      failure: new EngineError(
        "TIMEOUT",
        `${countedEntries(kept.length)} not ${this.until} within ${this.access.timeoutMs} ms`,
      ),
    };
  }

  private prefer(address: string): void {
    if (this.addresses[0] !== address) this.addresses = askedFirst(address, this.addresses);
  }

  private async ask(
    address: string,
    batch: Batch,
    timeoutMs: number,
  ): Promise<{ lines: readonly Line[]; isDone: boolean }> {
    const waitMs = Math.max(1, Math.min(WAIT_MS_MAX, Math.floor(timeoutMs * WAIT_SHARE)));
    const query = this.until === "kept" ? "" : `?wait=${this.until}&timeoutMs=${waitMs}`;
    const { status, body } = await askLog(`${address}/add-many${query}`, {
      timeoutMs: Math.ceil(timeoutMs),
      body: batch.bundle,
      headers: submitterOf(this.access.cluster, address),
      bytesMax: ANSWER_BYTES_MAX,
    });
    const isDone = this.until === "kept" || status === 200;
    return {
      lines: this.checker.check(address, batch, body, isDone ? this.until : "kept"),
      isDone,
    };
  }
}

/**
 * Checks a response against what was sent: each entry has one signed receipt for its hash, and its
 * proof leads to a head that the log signed.
 */
class LineChecker {
  private readonly vkey: Vkey;
  private readonly checkReceipt: ReceiptCheck;
  /** The entries of a batch usually share one head, whose signature is verified once. */
  private opened: { readonly note: string; readonly checkpoint: Checkpoint } | null = null;

  constructor(vkey: Vkey, checkReceipt: ReceiptCheck) {
    this.vkey = vkey;
    this.checkReceipt = checkReceipt;
  }

  check(
    address: string,
    { count, hashes, offsets }: Batch,
    body: Uint8Array,
    until: Until,
  ): Line[] {
    const texts = new TextDecoder().decode(body).split("\n");
    texts.pop();
    if (texts.length !== count)
      throw new EngineError(
        "FRAME_CORRUPT",
        `${address}: ${texts.length} receipts for ${count} entries`,
      );
    return texts.map((text, i) => {
      const leaf = hashes.subarray(i * HASH_BYTES, (i + 1) * HASH_BYTES);
      return this.checkLine(
        address,
        text,
        { leaf, bytes: (offsets[i + 1] as number) - (offsets[i] as number) - LENGTH_BYTES },
        until,
      );
    });
  }

  private checkLine(address: string, text: string, entry: Receipted, until: Until): Line {
    const { leaf } = entry;
    const value = parseLine(address, text);
    const receipt =
      until === "kept"
        ? value
        : (value["receipt"] as Readonly<Record<string, unknown>> | undefined);
    const hash = toHex(leaf);
    const told = receipt?.["leafHash"];
    if (receipt === undefined || told !== hash)
      throw new EngineError(
        "LOG_ENTRY_MISMATCH",
        `${address}: the receipt is for ${String(told)}, the entry hashes to ${hash}`,
      );
    this.checkReceipt(receipt, entry);
    if (until !== "signed") return { text, value, hash, proof: null };
    const proof = String(value["proof"]);
    const { index } = this.checkProof(proof, leaf);
    if (value["index"] !== index)
      throw new EngineError(
        "LOG_PROOF",
        `${address}: the receipt has index ${String(value["index"])}, but the proof is for ${index}`,
      );
    return { text, value, hash, proof };
  }

  private checkProof(text: string, leaf: Uint8Array): LogProof {
    const proof = parseProof(text);
    if (this.opened?.note !== proof.checkpoint) {
      this.opened = {
        note: proof.checkpoint,
        checkpoint: openProof(proof, { vkey: this.vkey, leaf }),
      };
      return proof;
    }
    const { size, root } = this.opened.checkpoint;
    checkInclusion({ index: proof.index, size, leaf, root, path: proof.path });
    return proof;
  }
}

function parseLine(address: string, text: string): Readonly<Record<string, unknown>> {
  try {
    const value: unknown = JSON.parse(text);
    if (typeof value === "object" && value !== null)
      return value as Readonly<Record<string, unknown>>;
  } catch {
    // reported below, with the line
  }
  throw new EngineError(
    "FRAME_CORRUPT",
    `${address}: ${JSON.stringify(text.slice(0, 80))} is not a receipt`,
  );
}
