/**
 * `cairn s3 proof` fetches the proof that an object was stored, and `cairn s3 verify` checks it offline.
 */
import { createReadStream } from "node:fs";
import { lenientText } from "../../../engine/base/bytes.ts";
import { EngineError } from "../../../engine/base/errors.ts";
import { auditIdOption, parseAuditIdOption } from "../../../engine/client/audit/records.ts";
import { withRetries } from "../../../engine/client/retry.ts";
import { type S3Client, versionQuery } from "../../../engine/client/s3.ts";
import { leafHash } from "../../../engine/log/format/merkle.ts";
import { verifyProofFile } from "../../../engine/log/format/proof-file.ts";
import { fileError, writeNamedFile } from "../../../engine/os/write-file.ts";
import { type ObjectProof, openObjectProof } from "../../../engine/s3/audit/proof.ts";
import { PieceHasher, partsText } from "../../../engine/s3/metadata/audit/record.ts";
import { command } from "../../cli/spec.ts";
import { readSignedText, withFileNameInErrors } from "../../log/verify-input.ts";
import {
  endpointOption,
  nodeOption,
  objectArg,
  openS3Client,
  parseObjectArg,
  quoteIfUnsafe,
  S3_ERRORS,
  splitObjectPath,
} from "../address.ts";
import { versionOption } from "../copy-options.ts";
import { readTrustOptions, trustOptions } from "./trust-options.ts";

/** The proof of an object with 10,000 parts takes about 800 kB. */
const PROOF_LIMIT = { of: "a proof", bytesMax: 4 * 1_024 * 1_024 };
/** How long the gateway may delay a proof request, while it waits for the log to publish the record. */
const HELD_MS = 5_000;

export async function fetchProof(
  client: S3Client,
  path: string,
  timeoutMs: number,
  versionId?: string,
): Promise<string> {
  const query = { "cairn-proof": "", ...versionQuery(versionId) };
  const request = { method: "GET", path, query, workMs: HELD_MS };
  return lenientText(await withRetries({ waitMs: timeoutMs }, () => client.bytes(request)));
}

/** Throws unless the proof is for the requested object. */
function mustBeAbout(
  { id, record }: ObjectProof,
  wanted: Partial<Record<"id" | "bucket" | "key" | "version", string | undefined>>,
): void {
  if ((wanted.id ?? id) !== id)
    throw new EngineError("S3_PROOF", `its audit has the ID ${id}, not ${wanted.id}`);
  for (const name of ["bucket", "key", "version"] as const) {
    const found = record[name] ?? "";
    const requested = wanted[name] ?? found;
    if (found !== requested)
      throw new EngineError(
        "S3_PROOF",
        `its ${name} is ${quoteIfUnsafe(found)}, not ${quoteIfUnsafe(requested)}`,
      );
  }
}

const factsOf = ({ id, record, proof }: ObjectProof): object => {
  const { bucket, key, version: versionId, size, sha256, parts, by, timeMs, seq } = record;
  return {
    bucket,
    key,
    versionId,
    size,
    sha256,
    parts,
    by,
    timeMs,
    auditId: id,
    seq,
    index: proof.index,
  };
};

export const s3Proof = command({
  name: "s3 proof",
  summary: "Get the proof that an object was stored in an audited bucket",
  details: "It waits until the write is in a published checkpoint, for at most --timeout.",
  args: [objectArg],
  options: [
    {
      name: "output",
      short: "o",
      type: "string",
      value: "FILE",
      description: "where to write (default: stdout)",
    },
    versionOption,
    endpointOption,
    nodeOption,
  ],
  errors: [...S3_ERRORS, "S3_PROOF"],
  examples: ["cairn s3 proof docs/readme -o readme.proof"],
  async run(ctx) {
    const { output, "version-id": versionId } = ctx.options;
    const path = parseObjectArg(ctx.args.object);
    const text = await fetchProof(await openS3Client(ctx), path, ctx.timeoutMs, versionId);
    const opened = openObjectProof(text);
    withFileNameInErrors("the gateway's proof", () =>
      mustBeAbout(opened, { ...splitObjectPath(path), version: versionId }),
    );
    if (output === undefined)
      return ctx.answer({ ...factsOf(opened), proof: text }, text.trimEnd());
    await writeNamedFile(output, text);
    await ctx.answer(
      { ...factsOf(opened), file: output },
      `${output}: record ${opened.record.seq} of ${quoteIfUnsafe(opened.record.bucket)}, entry ${opened.proof.index} of the log`,
    );
  },
});

async function mustBeObject(file: string, { pieces }: ObjectProof): Promise<void> {
  const hasher = new PieceHasher(pieces.map(({ size }) => size));
  try {
    for await (const data of file === "-" ? process.stdin : createReadStream(file))
      hasher.update(data);
  } catch (cause) {
    throw fileError(file, cause);
  }
  if (partsText(hasher.finish()) !== partsText(pieces))
    throw new EngineError("S3_PROOF", `${file} does not have the bytes that were stored`);
}

export const s3Verify = command({
  name: "s3 verify",
  finishesUnread: true,
  summary: "Verify the proof of an object, without a cluster",
  details:
    "Anyone who may add entries to the log can make a proof under another ID. Pass --id, --bucket and --key, or compare what is printed.",
  args: [{ name: "proof", description: "a file from `s3 proof`" }],
  options: [
    {
      name: "object",
      type: "string",
      value: "PATH",
      description: "the object's bytes; - for stdin",
    },
    { name: "bucket", type: "string", value: "NAME", description: "the bucket that it must be of" },
    { name: "key", type: "string", value: "KEY", description: "the key that it must be of" },
    ...trustOptions,
    auditIdOption,
  ],
  errors: ["S3_PROOF", "LOG_SIGNATURE", "LOG_PROOF", "LOG_ENCODING", "NOT_FOUND"],
  examples: ["cairn s3 verify readme.proof --object README.md --vkey 'example.org/log+…'"],
  async run(ctx) {
    const file = ctx.args.proof;
    const { object } = ctx.options;
    const wantedId = parseAuditIdOption(ctx.options.id);
    if (object === undefined)
      throw new EngineError("USAGE", "pass the object's bytes with --object PATH");
    const trust = await readTrustOptions(ctx);
    const text = await readSignedText(file, PROOF_LIMIT);
    const opened = withFileNameInErrors(file, () => openObjectProof(text));
    const { id, record, leaf, proof } = opened;
    const { origin, cosigned } = withFileNameInErrors(file, () => {
      verifyProofFile(proof, { vkey: trust.keyFor(proof.checkpoint), leaf: leafHash(leaf) });
      return trust.open(proof.checkpoint);
    });
    const { bucket, key } = ctx.options;
    withFileNameInErrors(file, () => mustBeAbout(opened, { id: wantedId, bucket, key }));
    await mustBeObject(object, opened);
    const how = record.op === "adopt" ? "was found as" : "was stored as";
    const who = record.op === "adopt" ? "" : ` by ${quoteIfUnsafe(record.by)}`;
    const witnessed = cosigned.length === 0 ? "" : `, cosigned by ${cosigned.join(", ")}`;
    await ctx.answer(
      { ok: true, ...factsOf(opened), origin, cosigned },
      `${object} ${how} ${quoteIfUnsafe(`${record.bucket}/${record.key}`)}${who} at ${new Date(record.timeMs).toISOString()}\n` +
        `  record ${record.seq} of the audit ${id}\n  entry ${proof.index} of ${quoteIfUnsafe(origin)}${witnessed}`,
    );
  },
});
