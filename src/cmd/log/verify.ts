/**
 * `cairn log verify`: checks one `.tlog-proof` offline, a file of receipts (verify-receipts.ts), or a
 * whole log (engine/log/format/verify.ts) in a C2SP directory, at a URL, in a node's data directory, or
 * on every node of a cluster. The key is --vkey, or else the one that the directory, cluster or policy
 * names. Exits with status 7 at the first mismatch, and never repairs.
 */
import { stat } from "node:fs/promises";
import { fromHex, toHex } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { HASH_BYTES, type Hash } from "../../engine/base/ids.ts";
import { isUrl } from "../../engine/client/addresses.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import { claimedOrigin, keyForNote } from "../../engine/client/log/claimed-origin.ts";
import { mustBeMainLog } from "../../engine/client/log/client.ts";
import { cosignedBy, headOfSize } from "../../engine/client/log/head.ts";
import { withRetries } from "../../engine/client/retry.ts";
import { type LogKey, verifyCheckpoint } from "../../engine/log/format/log-key.ts";
import { leafHash } from "../../engine/log/format/merkle.ts";
import { noteText, type Vkey } from "../../engine/log/format/note.ts";
import { policyLogKey, type TrustPolicy } from "../../engine/log/format/policy.ts";
import { type LogProof, verifyProofFile } from "../../engine/log/format/proof-file.ts";
import {
  checkCosigners,
  type VerifyReport,
  verifyLog,
  verifyOldCheckpoint,
} from "../../engine/log/format/verify.ts";
import { fileError } from "../../engine/os/write-file.ts";
import { checkEachCopy } from "../cli/each-copy.ts";
import { retryPolicyOf } from "../cli/long-work.ts";
import { type Context, command } from "../cli/spec.ts";
import { entryCountText, readEntryFile } from "./entries.ts";
import { logOption, nodeOption } from "./options.ts";
import {
  parseCosignerOption,
  parseLogKeyOption,
  readCheckpoint,
  readPolicy,
  readProofOrReceipts,
  withFileNameInErrors,
} from "./verify-input.ts";
import {
  findVerifyTargets,
  type OpenTarget,
  olderHeadSource,
  type VerifyTarget,
} from "./verify-targets.ts";

const PROGRESS_MS = 2_000;

const options = [
  {
    name: "vkey",
    type: "string",
    value: "VKEY",
    description: "the log's verifier key (default: from the directory, cluster or policy)",
  },
  {
    name: "entry",
    type: "string",
    value: "FILE",
    description: "for a proof or receipts: the entry to check",
  },
  {
    name: "hash",
    type: "string",
    value: "HEX",
    description: "for a proof or receipts: that entry's leaf hash",
  },
  {
    name: "in",
    type: "string",
    value: "URL|DIR",
    description:
      "for receipts: the log or copy in which to look for the entries (default: the cluster's)",
  },
  {
    name: "receipt-keys",
    type: "string",
    value: "FILE|URL",
    description: "for receipts: the log's list of receipt keys; without --in, no log is read",
  },
  {
    name: "policy",
    type: "string",
    value: "FILE",
    description:
      "a tlog-policy file: the logs to trust, and the quorum that must have cosigned the head",
  },
  {
    name: "cosigner",
    type: "string",
    value: "VKEY",
    many: true,
    description: "a witness key that must have cosigned the head",
  },
  {
    name: "old",
    type: "string",
    value: "CHECKPOINT",
    many: true,
    description: "a file with an older head, which the log must extend",
  },
  {
    name: "size",
    type: "count",
    value: "N",
    description: "verify up to the head of this size instead of the newest",
  },
  nodeOption,
  logOption,
] as const;
type VerifyContext = Context<
  typeof options,
  readonly [{ name: "target"; optional: true; description: "" }]
>;

export const logVerify = command({
  name: "log verify",
  finishesUnread: true,
  summary: "Verify a proof or receipts, or recompute and verify a whole log",
  args: [
    {
      name: "target",
      optional: true,
      description:
        "a .tlog-proof, a file of receipts, a log directory, a node's directory, or a URL (default: every node of the cluster)",
    },
  ],
  options,
  errors: [
    "UNKNOWN_NODE",
    "LOG_SIGNATURE",
    "LOG_PROOF",
    "LOG_ENCODING",
    "LOG_ENTRY_MISMATCH",
    "LOG_ROOT_MISMATCH",
    "LOG_HEAD_FORK",
    "LOG_HEAD_ROLLBACK",
    "LOG_PROMISE_BROKEN",
    "LOG_PROMISE_PENDING",
    "LOG_RECEIPT_KEY",
    "LOG_RECEIPT_MISMATCH",
    "STORE_CORRUPT",
    "NOT_FOUND",
  ],
  hints: {
    LOG_ROOT_MISMATCH:
      "keep this copy as evidence; `cairn log scrub --repair` repairs the copy of a node",
  },
  examples: [
    "cairn log verify",
    "cairn log verify first.tlog-proof --entry README.md --vkey 'example.org/log+…'",
    "cairn log verify receipts.jsonl --in https://example.org/log --vkey 'example.org/log+…'",
    "cairn log verify ./cluster/b --old seen.checkpoint",
  ],
  async run(ctx) {
    mustBeMainLog(ctx.options.log, "this build");
    const { target } = ctx.args;
    if (target !== undefined && !isUrl(target)) {
      const found = await stat(target).catch((cause: unknown) => {
        throw fileError(target, cause);
      });
      if (!found.isDirectory()) return verifyFile(ctx, target);
    }
    if (target !== undefined && ctx.options.node !== undefined)
      throw new EngineError("BAD_OPTION", "give either --node or a copy to verify, not both");
    mustHaveNoReceiptOptions(ctx.options);
    if (ctx.options.entry !== undefined || ctx.options.hash !== undefined)
      throw new EngineError(
        "BAD_OPTION",
        "--entry and --hash apply only to a .tlog-proof or receipts",
      );
    await verifyLogs(ctx, target);
  },
});

function mustHaveNoReceiptOptions(options: VerifyContext["options"]): void {
  if (options.in !== undefined || options["receipt-keys"] !== undefined)
    throw new EngineError("BAD_OPTION", "--in and --receipt-keys apply only to a file of receipts");
}

// ------------------------------------------------------------------ one file

async function verifyFile(ctx: VerifyContext, file: string): Promise<void> {
  const { options } = ctx;
  if (options.old.length > 0 || options.size !== undefined)
    throw new EngineError(
      "BAD_OPTION",
      "--old and --size apply only to a whole log, not to a proof or receipts",
    );
  const content = await readProofOrReceipts(file);
  if (!(Symbol.asyncIterator in content)) return verifyProof(ctx, file, content);
  const { verifyReceipts } = await import("./verify-receipts.ts");
  const leaf = (options.entry ?? options.hash) === undefined ? null : await leafOf(options);
  await verifyReceipts(ctx, { ...(await readTrust(ctx)), file, text: content, leaf });
}

async function verifyProof(ctx: VerifyContext, file: string, proof: LogProof): Promise<void> {
  const { options } = ctx;
  mustHaveNoReceiptOptions(options);
  const leaf = await leafOf(options);
  const policy = await readPolicy(options.policy, ctx.logLine);
  const vkey = await proofKey(ctx, proof.checkpoint, policy);
  const checkpoint = withFileNameInErrors(file, () => verifyProofFile(proof, { vkey, leaf }));
  const cosigners = options.cosigner.map(parseCosignerOption);
  const cosigned = checkCosigners(proof.checkpoint, {
    vkey,
    cosigners,
    ...(policy === undefined ? {} : { policy }),
  });
  const { origin, size, root } = checkpoint;
  await ctx.answer(
    {
      ok: true,
      file,
      origin,
      index: proof.index,
      size,
      root: toHex(root),
      leafHash: toHex(leaf),
      cosigned,
    },
    `${file}: entry ${proof.index} of ${origin}, in the head of size ${size}${cosignedText(cosigned)}`,
  );
}

async function leafOf({ entry, hash }: VerifyContext["options"]): Promise<Hash> {
  if ((entry === undefined) === (hash === undefined))
    throw new EngineError("USAGE", "to verify a proof, pass either --entry FILE or --hash HEX");
  if (entry !== undefined) return leafHash(await readEntryFile(entry));
  const bytes = hash?.length === 2 * HASH_BYTES ? fromHex(hash) : null;
  if (bytes === null)
    throw new EngineError(
      "BAD_OPTION",
      `--hash is ${JSON.stringify(hash)}, expected ${2 * HASH_BYTES} lower-case hex digits`,
    );
  return bytes;
}

/** Picks the log key for a proof: --vkey, else the policy's key that signed the checkpoint, else the cluster's. */
async function proofKey(
  ctx: VerifyContext,
  note: string,
  policy: TrustPolicy | undefined,
): Promise<LogKey> {
  if (ctx.options.vkey !== undefined) return keyForNote(parseLogKeyOption(ctx.options.vkey), note);
  const origin = claimedOrigin(note);
  const listed = policy === undefined ? null : policyLogKey(note, policy);
  if (listed !== null) return listed;
  const cluster = await resolveCluster(ctx.cluster).catch(() => null);
  if (cluster?.vkey == null)
    throw new EngineError(
      "USAGE",
      `no key is known for ${origin}: pass --vkey, or a --policy that lists the log`,
    );
  ctx.logLine(`with the key of ${cluster.name}`);
  return parseLogKeyOption(cluster.vkey);
}

// ------------------------------------------------------------------ whole logs

type VerifyRequest = {
  readonly given: Vkey | null;
  readonly old: readonly { readonly file: string; readonly note: Uint8Array }[];
  readonly cosigners: readonly Vkey[];
  readonly policy?: TrustPolicy;
};

async function readTrust({ options, logLine }: VerifyContext): Promise<Omit<VerifyRequest, "old">> {
  const policy = await readPolicy(options.policy, logLine);
  return {
    given: options.vkey === undefined ? null : parseLogKeyOption(options.vkey),
    cosigners: options.cosigner.map(parseCosignerOption),
    ...(policy === undefined ? {} : { policy }),
  };
}

/** Verifies every copy even if an earlier one fails, and reports each failure. */
async function verifyLogs(ctx: VerifyContext, target: string | undefined): Promise<void> {
  const trust = await readTrust(ctx);
  const old = await Promise.all(
    ctx.options.old.map(async (file) => ({ file, note: await readCheckpoint(file) })),
  );
  const request = { ...trust, old };
  const targets = await findVerifyTargets(ctx, target);
  await checkEachCopy(ctx, targets, async (open) => {
    const others = targets.filter((each) => each !== open);
    await verifyTarget(ctx, await open(), request, others);
  });
}

async function verifyTarget(
  ctx: VerifyContext,
  target: VerifyTarget,
  request: VerifyRequest,
  others: readonly OpenTarget[],
): Promise<void> {
  const startedMs = performance.now();
  let notedMs = startedMs;
  const onProgress = (done: number, size: number): void => {
    if (performance.now() - notedMs < PROGRESS_MS) return;
    notedMs = performance.now();
    ctx.logLine(`${target.name}: ${done} of ${size} entries`);
  };
  try {
    const { newest, vkey } = await awaitCaughtUp(ctx, target, request);
    const heads = olderHeadSource(target.source, others);
    const { note } = await headOfSize(heads, { newest, vkey, size: ctx.options.size });
    const old = request.old.map((each) => each.note);
    const report = await verifyLog(target.source, {
      ...request,
      vkey,
      checkpoint: note,
      old,
      onProgress,
    });
    const cosigned = [...report.cosigned];
    for (const each of cosignedBy(note, target.cosigners))
      if (!cosigned.some(({ name }) => name === each.name)) cosigned.push(each);
    await answerReport(ctx, target.name, { ...report, cosigned }, performance.now() - startedMs);
  } catch (error) {
    throw error instanceof EngineError
      ? new EngineError(error.code, `${target.name}: ${error.message}`, { cause: error })
      : error;
  } finally {
    await target.close();
  }
}

/** Reads the target's checkpoint. A lagging server gets until the timeout to reach the sizes given with --old. */
async function awaitCaughtUp(
  ctx: VerifyContext,
  target: VerifyTarget,
  request: VerifyRequest,
): Promise<Newest> {
  const sizeOfOlder = (vkey: LogKey): number =>
    Math.max(
      0,
      ...request.old.map(
        ({ file, note }) =>
          withFileNameInErrors(file, () => verifyOldCheckpoint(note, { ...request, vkey })).size,
      ),
    );
  let found = await newestOf(target, request);
  const sizeMin = sizeOfOlder(found.vkey);
  const sizeOf = ({ newest, vkey }: Newest): number => verifyCheckpoint(newest, vkey).size;
  if (!isUrl(target.name) || sizeOf(found) >= sizeMin) return found;
  return withRetries(retryPolicyOf(ctx), async () => {
    found = await newestOf(target, request);
    if (sizeOf(found) >= sizeMin) return found;
    const message = `checkpoint of size ${sizeOf(found)}, one of size ${sizeMin} was seen before`;
    throw new EngineError("LOG_BEHIND", message);
  }).catch((error: unknown) => {
    if (error instanceof EngineError && error.code === "LOG_BEHIND") return found;
    throw error;
  });
}

type Newest = { readonly newest: Uint8Array; readonly vkey: LogKey };

/** The target's checkpoint and the key to verify it with: --vkey, the target's own, or the policy's. */
async function newestOf(
  target: VerifyTarget,
  { given, policy }: { readonly given: Vkey | null; readonly policy?: TrustPolicy },
): Promise<Newest> {
  const noKey = (log: string): EngineError =>
    new EngineError(
      "USAGE",
      `no key is known for ${log}: pass --vkey, or a --policy that lists it`,
    );
  const known = given ?? target.vkey;
  if (known === null && policy === undefined) throw noKey("the log");
  const newest = await target.source.read("checkpoint");
  if (newest === null)
    throw new EngineError("NOT_FOUND", `there is no checkpoint of ${known?.name ?? "a log"} here`);
  if (given !== null) return { newest, vkey: keyForNote(given, noteText(newest)) };
  const vkey = known ?? (policy === undefined ? null : policyLogKey(noteText(newest), policy));
  if (vkey === null) throw noKey(claimedOrigin(noteText(newest)));
  return { newest, vkey };
}

function answerReport(
  ctx: VerifyContext,
  name: string,
  { checkpoint, bundles, tiles, bytes, cosigned }: VerifyReport,
  tookMs: number,
): Promise<void> {
  const { origin, size, root } = checkpoint;
  const seconds = Math.round(tookMs) / 1_000;
  return ctx.answer(
    {
      ok: true,
      target: name,
      origin,
      size,
      root: toHex(root),
      entries: size,
      bundles,
      tiles,
      bytes,
      seconds,
      cosigned,
    },
    `${name}: ${origin}, size ${size}, root ${toHex(root)}\n  ${entryCountText(size)}, ${tiles} ${tiles === 1 ? "tile" : "tiles"}, ${seconds} s${cosignedText(cosigned)}`,
  );
}

const cosignedText = (cosigned: VerifyReport["cosigned"]): string =>
  cosigned.length === 0 ? "" : `, cosigned by ${cosigned.map(({ name }) => name).join(", ")}`;
