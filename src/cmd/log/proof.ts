/**
 * `cairn log proof`: prints an inclusion proof as a `.tlog-proof`, or a consistency proof between
 * two sizes. The proof comes from a frontend and is verified before printing: against the log's
 * key, and against the tiles if the entry was given only by index. A consistency proof has the
 * format of a C2SP witness request: `old N`, hashes, checkpoint.
 */
import { stat } from "node:fs/promises";
import { fromHex, toBase64, toHex } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { HASH_BYTES, type Hash } from "../../engine/base/ids.ts";
import { parseCount } from "../../engine/base/units.ts";
import {
  failoverLogSource,
  firstAnswer,
  type LogAccess,
  openLogAccess,
  requestLog,
  withAddressFirst,
} from "../../engine/client/log/client.ts";
import { freshestLogSource, mustHaveSize, readHead } from "../../engine/client/log/head.ts";
import { ProvenTiles } from "../../engine/client/log/proven-tiles.ts";
import { leafHash } from "../../engine/log/format/merkle.ts";
import { noteText } from "../../engine/log/format/note.ts";
import { checkConsistency } from "../../engine/log/format/proof.ts";
import { parseProof, verifyProofFile } from "../../engine/log/format/proof-file.ts";
import { writeNamedFile } from "../../engine/os/write-file.ts";
import { command } from "../cli/spec.ts";
import { readEntryFile } from "./entries.ts";
import { logOption, nodeOption } from "./options.ts";

type Wanted = { readonly index: number } | { readonly leaf: Hash };

export const logProof = command({
  name: "log proof",
  summary: "Print an inclusion proof for an entry, or a consistency proof",
  args: [
    {
      name: "entry",
      optional: true,
      description: "an index, a leaf hash in hex, or the file that was added",
    },
  ],
  options: [
    {
      name: "size",
      type: "count",
      value: "N",
      description: "use the published head of this size instead of the newest",
    },
    {
      name: "against",
      type: "count",
      value: "N",
      description: "prove that the head extends the first N entries",
    },
    {
      name: "output",
      short: "o",
      type: "string",
      value: "FILE",
      description: "write the proof to FILE instead of stdout",
    },
    nodeOption,
    logOption,
  ],
  errors: [
    "UNKNOWN_NODE",
    "NOT_FOUND",
    "LOG_RANGE",
    "LOG_PROOF",
    "LOG_SIGNATURE",
    "LOG_ROOT_MISMATCH",
    "UNAVAILABLE",
  ],
  examples: [
    "cairn log proof 0 -o first.tlog-proof",
    "cairn log proof README.md",
    "cairn log proof --against 1",
  ],
  async run(ctx) {
    const { against, size, output } = ctx.options;
    if ((ctx.args.entry === undefined) === (against === undefined))
      throw new EngineError("USAGE", "log proof: pass either an entry or --against N");
    const wanted = ctx.args.entry === undefined ? null : await wantedOf(ctx.args.entry);
    const access = await openLogAccess(ctx);
    const { text, fields } =
      wanted === null
        ? await consistency(access, against ?? 0, size)
        : await inclusion(access, wanted, size);
    if (output === undefined) return ctx.answer({ ...fields, proof: text }, text);
    await writeNamedFile(output, text);
    await ctx.answer(
      { ...fields, file: output },
      Object.entries(fields)
        .map(([name, value]) => `${name} ${String(value)}`)
        .join(", "),
    );
  },
});

/** Parses the entry argument: an index, a leaf hash of 64 hex digits, or else the name of a file to hash. */
async function wantedOf(text: string): Promise<Wanted> {
  const index = parseCount(text);
  if (index !== null) return { index };
  const hash = text.length === 2 * HASH_BYTES ? fromHex(text) : null;
  if (hash !== null) return { leaf: hash };
  const found = await stat(text).catch(() => null);
  if (found === null)
    throw new EngineError(
      "NOT_FOUND",
      `${JSON.stringify(text)} is not an index, a leaf hash of ${2 * HASH_BYTES} hex digits, or a file`,
    );
  return { leaf: leafHash(await readEntryFile(text)) };
}

type Proved = { readonly text: string; readonly fields: Readonly<Record<string, unknown>> };

async function inclusion(
  access: LogAccess,
  wanted: Wanted,
  size: number | undefined,
): Promise<Proved> {
  const query = "index" in wanted ? `index=${wanted.index}` : `hash=${toHex(wanted.leaf)}`;
  const { body, address } = await firstAnswer(
    access.addresses,
    access.timeoutMs,
    async (address, timeoutMs) => ({
      ...(await requestLog(
        `${address}/proof?${query}${size === undefined ? "" : `&size=${size}`}`,
        { timeoutMs, trust: access.cluster.trust },
      )),
      address,
    }),
  );
  const text = new TextDecoder().decode(body);
  const proof = parseProof(text);
  const leaf = "leaf" in wanted ? wanted.leaf : await leafOf(access, wanted.index, address);
  if ("index" in wanted && proof.index !== wanted.index)
    throw new EngineError(
      "LOG_PROOF",
      `requested index ${wanted.index}, but the proof is for ${proof.index}`,
    );
  const checkpoint = verifyProofFile(proof, { vkey: access.vkey, leaf });
  mustHaveSize(checkpoint, size);
  return { text, fields: { index: proof.index, size: checkpoint.size, leafHash: toHex(leaf) } };
}

/**
 * Gets the leaf hash from the tiles of the newest head, independently of the proof. The node that
 * answered is asked first, since the others may hang.
 */
async function leafOf(access: LogAccess, index: number, answered: string): Promise<Hash> {
  const source = failoverLogSource({
    ...access,
    addresses: withAddressFirst(answered, access.addresses),
  });
  const { checkpoint } = await readHead(source, access.vkey);
  return (await ProvenTiles.open(source, checkpoint)).leafHash(index);
}

async function consistency(
  access: LogAccess,
  oldSize: number,
  size: number | undefined,
): Promise<Proved> {
  const source = freshestLogSource(access);
  const { checkpoint, note } = await readHead(source, access.vkey, size);
  if (oldSize > checkpoint.size)
    throw new EngineError(
      "LOG_RANGE",
      `--against ${oldSize}: the head has size ${checkpoint.size}`,
    );
  const tiles = await ProvenTiles.open(source, checkpoint);
  const [oldRoot, path] = await tiles.compute(
    (reader) => [reader.rootAt(oldSize), reader.consistency(oldSize, checkpoint.size)] as const,
  );
  checkConsistency({ oldSize, oldRoot, newSize: checkpoint.size, newRoot: checkpoint.root, path });
  const hashes = Array.from(
    { length: path.length / HASH_BYTES },
    (_, i) => `${toBase64(path.subarray(i * HASH_BYTES, (i + 1) * HASH_BYTES))}\n`,
  );
  const text = `old ${oldSize}\n${hashes.join("")}\n${noteText(note)}`;
  return {
    text,
    fields: {
      oldSize,
      oldRoot: toHex(oldRoot),
      size: checkpoint.size,
      root: toHex(checkpoint.root),
    },
  };
}
