/**
 * `cairn log verify`: checks one `.tlog-proof` offline, or a whole log (engine/log/verify.ts) in a
 * C2SP directory, at a URL, in a node's data directory, or on every node of a cluster. The key is
 * --vkey, or else the one that the directory or cluster names. Exits with status 7 at the first
 * mismatch, and never repairs.
 */
import { readFile, stat } from "node:fs/promises";
import { join, resolve } from "node:path";
import { fromHex, fromUtf8, toHex, utf8 } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { HASH_BYTES, type Hash } from "../../engine/base/ids.ts";
import { openCheckpoint, parseCheckpoint } from "../../engine/log/checkpoint.ts";
import { leafHash } from "../../engine/log/merkle.ts";
import {
  NOTE_BYTES_MAX,
  parseNote,
  parseVkey,
  signaturesOf,
  type Vkey,
} from "../../engine/log/note.ts";
import { type Policy, parsePolicy } from "../../engine/log/policy.ts";
import { openProof, parseProof } from "../../engine/log/proof-file.ts";
import {
  checkCosigners,
  type LogSource,
  type VerifyReport,
  verifyLog,
} from "../../engine/log/verify.ts";
import { eachCopy } from "../cli/each-copy.ts";
import { type Context, command } from "../cli/spec.ts";
import { fileError } from "../cli/write-file.ts";
import { type ClientCluster, logAddresses, resolveCluster, shareMs } from "../client/cluster.ts";
import {
  cosignersOf,
  knownCosigners,
  logOption,
  mustBeMain,
  openLogAccess,
  urlSource,
} from "../client/log.ts";
import { countedEntries, readEntryFile, readLogFile } from "./entries.ts";
import { cosignedBy, readHead } from "./head.ts";

const PROOF_BYTES_MAX = 512 * 1_024;
const POLICY_BYTES_MAX = 1_024 * 1_024;
const PROGRESS_MS = 2_000;

const options = [
  {
    name: "vkey",
    form: "string",
    value: "VKEY",
    means: "the log's verifier key (default: from the directory or cluster)",
  },
  { name: "entry", form: "string", value: "FILE", means: "for a proof: the entry that it proves" },
  { name: "hash", form: "string", value: "HEX", means: "for a proof: the entry's leaf hash" },
  {
    name: "policy",
    form: "string",
    value: "FILE",
    means: "a tlog-policy file whose quorum must have cosigned the head",
  },
  {
    name: "cosigner",
    form: "string",
    value: "VKEY",
    many: true,
    means: "a witness key that must have cosigned the head",
  },
  {
    name: "old",
    form: "string",
    value: "CHECKPOINT",
    many: true,
    means: "a file with an older head, which the log must extend",
  },
  {
    name: "size",
    form: "count",
    value: "N",
    means: "verify up to the head of this size instead of the newest",
  },
  logOption,
] as const;
type VerifyContext = Context<
  typeof options,
  readonly [{ name: "target"; optional: true; means: "" }]
>;

export const logVerify = command({
  name: "log verify",
  finishesUnread: true,
  summary: "Verify a proof offline, or recompute and verify a whole log",
  args: [
    {
      name: "target",
      optional: true,
      means:
        "a .tlog-proof, a log directory, a node's directory, or a URL (default: every node of the cluster)",
    },
  ],
  options,
  errors: [
    "LOG_SIGNATURE",
    "LOG_PROOF",
    "LOG_ENCODING",
    "LOG_ENTRY_MISMATCH",
    "LOG_ROOT_MISMATCH",
    "LOG_HEAD_FORK",
    "LOG_HEAD_ROLLBACK",
    "STORE_CORRUPT",
    "NOT_FOUND",
  ],
  examples: [
    "cairn log verify",
    "cairn log verify first.tlog-proof --entry README.md --vkey 'example.org/log+…'",
    "cairn log verify ./cluster/b --old seen.checkpoint",
  ],
  async run(ctx) {
    mustBeMain(ctx.options.log, "this build");
    const { target } = ctx.args;
    if (target !== undefined && !isUrl(target)) {
      const found = await stat(target).catch((cause: unknown) => {
        throw fileError(target, cause);
      });
      if (!found.isDirectory()) return verifyProof(ctx, target);
    }
    if (ctx.options.entry !== undefined || ctx.options.hash !== undefined)
      throw new EngineError("BAD_OPTION", "--entry and --hash apply only to a .tlog-proof");
    await verifyLogs(ctx, target);
  },
});

const isUrl = (text: string): boolean => /^https?:\/\//.test(text);

async function readPolicy(file: string | undefined): Promise<Policy | undefined> {
  if (file === undefined) return undefined;
  const text = await readText(file, POLICY_BYTES_MAX);
  return inFile(file, () => parsePolicy(text));
}

/**
 * Restores the line endings that an editor, mail or checkout may have changed, since signatures
 * cover LF only.
 */
async function readText(file: string, bytesMax: number): Promise<string> {
  const bytes = await readLogFile(file, { of: "this file", bytesMax });
  try {
    return `${fromUtf8(bytes).replaceAll("\r\n", "\n").trimEnd()}\n`;
  } catch (cause) {
    throw new EngineError("LOG_ENCODING", `${file}: not valid UTF-8`, { cause });
  }
}

/** Adds the file's name to errors about its content. */
function inFile<T>(file: string, read: () => T): T {
  try {
    return read();
  } catch (cause) {
    throw cause instanceof EngineError
      ? new EngineError(cause.code, `${file}: ${cause.message}`, { cause })
      : cause;
  }
}

// ------------------------------------------------------------------ one proof

async function verifyProof(ctx: VerifyContext, file: string): Promise<void> {
  const { options } = ctx;
  if (options.old.length > 0 || options.size !== undefined)
    throw new EngineError(
      "BAD_OPTION",
      "--old and --size apply only to a whole log, not to a proof",
    );
  const leaf = await leafOf(options);
  const policy = await readPolicy(options.policy);
  const text = await readText(file, PROOF_BYTES_MAX);
  const proof = inFile(file, () => parseProof(text));
  const vkey = await proofKey(ctx, proof.checkpoint, policy);
  const checkpoint = inFile(file, () => openProof(proof, { vkey, leaf }));
  const cosigners = options.cosigner.map(cosignerKey);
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

/**
 * The key is --vkey; or else the policy's log with that origin (of several, the one that signed);
 * or else the cluster's.
 */
async function proofKey(
  ctx: VerifyContext,
  note: string,
  policy: Policy | undefined,
): Promise<Vkey> {
  if (ctx.options.vkey !== undefined) return logKey(ctx.options.vkey);
  const parsed = parseNote(note);
  const { origin } = parseCheckpoint(parsed.body);
  const known = (policy?.logs ?? []).map(({ vkey }) => vkey).filter(({ name }) => name === origin);
  const vkey = known.find((each) => signaturesOf(parsed, each).length > 0) ?? known[0];
  if (vkey !== undefined) return vkey;
  const cluster = await resolveCluster(ctx.cluster).catch(() => null);
  if (cluster?.vkey == null)
    throw new EngineError(
      "USAGE",
      `no key is known for ${origin}: pass --vkey, or a --policy that lists the log`,
    );
  ctx.note(`with the key of ${cluster.name}`);
  return logKey(cluster.vkey);
}

const logKey = (text: string): Vkey => keyOption("--vkey", text, 1);
const cosignerKey = (text: string): Vkey => keyOption("--cosigner", text, 4);

function keyOption(name: string, text: string, type: Vkey["type"]): Vkey {
  const vkey = parsedKey(name, text);
  if (vkey.type !== type)
    throw new EngineError(
      "BAD_OPTION",
      `${name} ${text}: a key of type ${vkey.type}, expected one of type ${type}`,
    );
  return vkey;
}

function parsedKey(name: string, text: string): Vkey {
  try {
    return parseVkey(text);
  } catch (cause) {
    throw cause instanceof EngineError
      ? new EngineError("BAD_OPTION", `${name}: ${cause.message}`, { cause })
      : cause;
  }
}

// ------------------------------------------------------------------ whole logs

/**
 * `cosigners` are reported if present, but not required. `close` releases what the source reads
 * from.
 */
type Target = {
  readonly name: string;
  readonly source: LogSource;
  readonly vkey: Vkey;
  readonly cosigners: readonly Vkey[];
  close(): Promise<void>;
};

/** Verifies every copy even if an earlier one fails, and reports each failure. */
async function verifyLogs(ctx: VerifyContext, target: string | undefined): Promise<void> {
  const { options } = ctx;
  const policy = await readPolicy(options.policy);
  const old = await Promise.all(
    options.old.map(async (file) => ({ file, note: utf8(await readText(file, NOTE_BYTES_MAX)) })),
  );
  const asked = {
    old,
    cosigners: options.cosigner.map(cosignerKey),
    ...(policy === undefined ? {} : { policy }),
  };
  const targets = await targetsOf(ctx, target);
  await eachCopy(ctx, targets, async (open) => verifyTarget(ctx, await open(), asked));
}

async function verifyTarget(
  ctx: VerifyContext,
  target: Target,
  asked: {
    readonly old: readonly { readonly file: string; readonly note: Uint8Array }[];
    readonly cosigners: readonly Vkey[];
    readonly policy?: Policy;
  },
): Promise<void> {
  const startedMs = performance.now();
  let notedMs = startedMs;
  const onProgress = (done: number, size: number): void => {
    if (performance.now() - notedMs < PROGRESS_MS) return;
    notedMs = performance.now();
    ctx.note(`${target.name}: ${done} of ${size} entries`);
  };
  try {
    const { note } = await readHead(target.source, target.vkey, ctx.options.size);
    const log = { origin: target.vkey.name, publicKey: target.vkey.publicKey };
    for (const { file, note: older } of asked.old) inFile(file, () => openCheckpoint(older, log));
    const old = asked.old.map((each) => each.note);
    const report = await verifyLog(target.source, {
      ...asked,
      vkey: target.vkey,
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
    `${name}: ${origin}, size ${size}, root ${toHex(root)}\n  ${countedEntries(size)}, ${tiles} ${tiles === 1 ? "tile" : "tiles"}, ${seconds} s${cosignedText(cosigned)}`,
  );
}

const cosignedText = (cosigned: VerifyReport["cosigned"]): string =>
  cosigned.length === 0 ? "" : `, cosigned by ${cosigned.map(({ name }) => name).join(", ")}`;

async function targetsOf(
  ctx: VerifyContext,
  target: string | undefined,
): Promise<readonly (() => Promise<Target>)[]> {
  const given = ctx.options.vkey === undefined ? null : logKey(ctx.options.vkey);
  if (target === undefined) {
    const { addresses, unknown, vkey, cluster } = await openLogAccess(ctx, logAddresses);
    const cosigners = await knownCosigners(cluster);
    // An unreadable copy counts as a failure.
    const unread = unknown.map((error) => () => Promise.reject(error));
    const timeoutMs = shareMs(ctx.timeoutMs, addresses);
    return [
      ...addresses.map(
        (address) => async () => addressTarget({ timeoutMs }, address, given ?? vkey, cosigners),
      ),
      ...unread,
    ];
  }
  if (isUrl(target)) return [() => urlTarget(ctx, target.replace(/\/$/, ""), given)];
  const dir = resolve(target);
  if (await isFile(join(dir, "config.toml"))) return [() => nodeTarget(dir, given)];
  if (await isFile(join(dir, "cluster.json")))
    return (await resolveCluster(dir)).nodes.flatMap((node) =>
      node.dir === null ? [] : nodeTargetOf(node.dir, given),
    );
  return [() => folderTarget(dir, given)];
}

const nodeTargetOf =
  (dir: string, given: Vkey | null): (() => Promise<Target>) =>
  () =>
    nodeTarget(dir, given);
const isFile = (path: string): Promise<boolean> =>
  stat(path)
    .then((found) => found.isFile())
    .catch(() => false);
const nothing = async (): Promise<void> => {};

/** An address of our cluster is verified with the cluster's keys; any other needs a given key. */
async function urlTarget(ctx: VerifyContext, address: string, given: Vkey | null): Promise<Target> {
  const own = await ownCluster(ctx, address);
  const vkey = given ?? (own?.vkey == null ? null : logKey(own.vkey));
  if (vkey === null)
    throw new EngineError("USAGE", `no key is known for the log at ${address}: pass --vkey`);
  return addressTarget(ctx, address, vkey, await knownCosigners(own));
}

/** The selected cluster, if it serves its log at this address. */
async function ownCluster(ctx: VerifyContext, address: string): Promise<ClientCluster | null> {
  const cluster = await resolveCluster(ctx.cluster).catch(() => null);
  const found =
    cluster === null ? null : await logAddresses(cluster, ctx.timeoutMs).catch(() => null);
  return found?.addresses.includes(address) === true ? cluster : null;
}

function addressTarget(
  { timeoutMs }: Pick<VerifyContext, "timeoutMs">,
  address: string,
  vkey: Vkey,
  cosigners: readonly Vkey[],
): Target {
  return { name: address, source: urlSource(address, timeoutMs), vkey, cosigners, close: nothing };
}

async function folderTarget(dir: string, given: Vkey | null): Promise<Target> {
  if (given === null)
    throw new EngineError("USAGE", `no key is known for the log in ${dir}: pass --vkey`);
  const read = async (path: string): Promise<Uint8Array | null> => {
    try {
      return new Uint8Array(await readFile(join(dir, path)));
    } catch (cause) {
      if (
        cause instanceof Error &&
        "code" in cause &&
        (cause.code === "ENOENT" || cause.code === "ENOTDIR")
      )
        return null;
      throw fileError(join(dir, path), cause);
    }
  };
  return { name: dir, source: { read }, vkey: given, cosigners: [], close: nothing };
}

/** Reads one snapshot of a node's own rows, whether or not it is running. */
async function nodeTarget(dir: string, given: Vkey | null): Promise<Target> {
  const { loadNode } = await import("../../engine/node/config/config.ts");
  const { openDisk } = await import("../../engine/node/disk/disk.ts");
  const { logVkey } = await import("../../engine/gateway/loghttp.ts");
  const { nodeSource } = await import("./node-source.ts");
  const { merge } = await loadNode(dir);
  const disk = await openDisk(dir, { create: false });
  const snap = disk.snapshot();
  const close = async (): Promise<void> => {
    snap[Symbol.dispose]();
    await disk.close();
  };
  return {
    name: dir,
    source: nodeSource(snap, merge),
    vkey: given ?? parseVkey(logVkey(merge)),
    cosigners: cosignersOf(merge),
    close,
  };
}
