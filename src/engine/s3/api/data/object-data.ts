/**
 * Object data between a request and the chunk stores, or the metadata if it is small. It is encrypted before it leaves the gateway and
 * decrypted after it has come back, within the limits of `transfers.ts`.
 */

import { joinBytes } from "../../../base/bytes.ts";
import { EngineError } from "../../../base/errors.ts";
import { promised } from "../../../host/task.ts";
import { PieceHasher } from "../../audit/record.ts";
import { type Located, spansOf } from "../../chunks/reader.ts";
import type { S3Command } from "../../metadata/commands.ts";
import type { Rows } from "../../metadata/rows.ts";
import { type Checksum, type Chunk, type Digest, isInline } from "../../metadata/schema.ts";
import type { Done } from "../../metadata/service.ts";
import { usageOf, usedBytesOf } from "../../metadata/usage.ts";
import type { Call, Services } from "../call.ts";
import type { Algorithm } from "../checksums.ts";
import { S3Error } from "../errors.ts";
import type { Source } from "../payload.ts";
import { Decryptor, Encryptor, openInline, sealedSpanOf, sealInline } from "./cipher.ts";
import { announce, type DataKey, etagUnder } from "./encryption.ts";
import type { Release } from "./transfers.ts";

/** Computed and stored when the client sends no checksum, as S3 does. */
export const DEFAULT_ALGORITHM: Algorithm = "CRC64NVME";

export type Summary = { readonly etag: string; readonly checksum: Checksum | null };
export type Stored = Summary & { readonly size: number; readonly done: Done };

/** At most one of `chunk` and `inline` is given. Only an audited bucket needs `digests`. */
type Data = { chunk: Chunk | null; inline: Uint8Array | null; digests: Digest[] | null };

type Storing = {
  /** Of the checksum that the client asked for. */
  readonly algorithm: Algorithm | null;
  readonly dataKey: DataKey | null;
  /** False for a part. */
  readonly mayBeInline: boolean;
  command(data: Data, summary: Summary): S3Command;
};

/** Streams data to the chunk stores, and commits it only after the source has verified it. */
export async function storeData(
  call: Call,
  source: Source,
  { algorithm, dataKey, mayBeInline, command }: Storing,
): Promise<Stored> {
  const { table, transfers, random } = call.services;
  const inlineBytesMax = mayBeInline ? table.inlineBytesMax() : 0;
  const writer = table.openWriter();
  const end = transfers.begin();
  let [sentBytes, release, encryptor] = [0, null as Release | null, null as Encryptor | null];
  // The writer holds the last block back until the commit.
  const sentBlocks = (): number =>
    Math.max(0, Math.ceil(sentBytes / table.ports.settings.blockBytes) - 1);
  const send = async (data: Uint8Array): Promise<void> => {
    const before = sentBlocks();
    sentBytes += data.length;
    if (sentBlocks() === before) return promised(writer.write(data));
    const releaseBlock = await transfers.takeWrite();
    try {
      await promised(writer.write(data));
      await promised(writer.drain());
    } finally {
      releaseBlock();
    }
  };
  const toChunk = async (data: Uint8Array): Promise<void> => {
    if (dataKey === null || data.length === 0) return send(data);
    encryptor ??= new Encryptor(dataKey.key, await promised(writer.id()), random);
    for (const segment of encryptor.add(data)) await send(segment);
  };
  // The first bytes are held back until it is clear that they are too many to be inline.
  const held: Uint8Array[] = [];
  let heldRoom = inlineBytesMax;
  const isAudited = call.audit() !== null;
  const hasher = isAudited && dataKey?.sealer.isCustomer !== true ? new PieceHasher() : null;
  const sink = async (data: Uint8Array): Promise<void> => {
    hasher?.update(data);
    if (data.length > 0) held.push(data);
    heldRoom -= data.length;
    if (heldRoom < 0) for (const piece of held.splice(0)) await toChunk(piece);
  };
  try {
    const digested = await source.pipe(sink, algorithm ?? DEFAULT_ALGORITHM);
    if (encryptor !== null) await send(encryptor.flush());
    const plain = held.length === 0 ? null : joinBytes(held);
    const inline = plain && dataKey ? sealInline(dataKey.key, plain, random) : plain;
    release = await (sentBlocks() === 0 ? transfers.takeShortUpload() : transfers.takeWrite());
    // A checksum tells something about the data. Under a customer key, only the client may choose that.
    const isHidden = dataKey?.sealer.isCustomer === true && algorithm === null;
    const summary = {
      etag: etagUnder(dataKey, digested.etag),
      checksum: isHidden ? null : digested.checksum,
    };
    const digests = isAudited ? (hasher?.finish() ?? []) : null;
    const done = call.checked(
      await promised(
        writer.commit((chunk) => {
          call.checkConnected();
          return command({ chunk, inline, digests }, summary);
        }),
      ),
    );
    announce(call, dataKey?.sealer);
    return { ...summary, size: digested.size, done };
  } finally {
    writer.abandon();
    release?.();
    end();
  }
}

/**
 * Refuses data that cannot fit the bucket's quota before any of it is stored. The master has the last
 * word. `freedBytes` gives the most that the write can free.
 */
export function checkQuota(call: Call, size: number, freedBytes: (rows: Rows) => number): void {
  const isOver = call.read((rows) => {
    const usage = usageOf(rows, call.bucket.id);
    if (usage === null || usage.quotaBytes === null) return false;
    return size - freedBytes(rows) > Math.max(0, usage.quotaBytes - usedBytesOf(usage));
  });
  if (isOver) throw new S3Error("QuotaExceeded");
}

export type Range = { readonly from: number; readonly to: number };

/** Returns a function that gives the next piece of this range, or null after the last. */
export function readData(
  services: Services,
  { version, parts, inline }: Located,
  { from, to }: Range,
  dataKey: Pick<DataKey, "key"> | null,
): () => Promise<Uint8Array | null> {
  if (isInline(version)) {
    if (inline === null) throw new EngineError("CHUNK_UNREADABLE", "the object's data is missing");
    const pieces = [(dataKey === null ? inline : openInline(dataKey.key, inline)).slice(from, to)];
    return async () => pieces.pop() ?? null;
  }
  return readPieces(services, parts ?? [version], { from, to }, dataKey?.key ?? null);
}

/** As `readData`, for chunks that need not be an object yet. */
export function readPieces(
  { table, transfers }: Services,
  pieces: Parameters<typeof spansOf>[0],
  { from, to }: Range,
  key: Uint8Array | null,
): () => Promise<Uint8Array | null> {
  const spans = spansOf(pieces, from, to);
  const reader = table.openReader(key === null ? spans : spans.map(sealedSpanOf));
  const decryptor = key && new Decryptor(key, spans);
  return async () => {
    const release = await transfers.takeRead();
    try {
      const piece = await promised(reader.next());
      return piece === null || decryptor === null ? piece : decryptor.open(piece);
    } finally {
      release();
    }
  };
}
