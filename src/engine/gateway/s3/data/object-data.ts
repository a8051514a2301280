/**
 * Object data between a request and the chunk stores. It is encrypted before it leaves the gateway and
 * decrypted after it has come back, within the limits of `transfers.ts`.
 */

import { promised } from "../../../host/task.ts";
import type { TableCommand } from "../../../table/commands.ts";
import type { Span } from "../../../table/data/reader.ts";
import type { Rows } from "../../../table/rows.ts";
import type { Checksum, Chunk } from "../../../table/schema.ts";
import type { Done } from "../../../table/service.ts";
import { usageOf, usedBytesOf } from "../../../table/usage.ts";
import type { Call } from "../call.ts";
import type { Algorithm } from "../checksums.ts";
import { S3Error } from "../errors.ts";
import type { Source } from "../payload.ts";
import { Decryptor, Encryptor, sealedSpanOf } from "./cipher.ts";
import { announce, type DataKey, etagUnder } from "./encryption.ts";
import type { Release } from "./transfers.ts";

/** Computed and stored when the client sends no checksum, as S3 does. */
export const DEFAULT_ALGORITHM: Algorithm = "CRC64NVME";

export type Summary = { readonly etag: string; readonly checksum: Checksum | null };
export type Stored = Summary & { readonly size: number; readonly done: Done };

type Storing = {
  /** Of the checksum that the client asked for. */
  readonly algorithm: Algorithm | null;
  readonly dataKey: DataKey | null;
  command(chunk: Chunk | null, summary: Summary): TableCommand;
};

/** Streams data to the chunk stores, and commits it only after the source has verified it. */
export async function storeData(
  call: Call,
  source: Source,
  { algorithm, dataKey, command }: Storing,
): Promise<Stored> {
  const { table, transfers, random } = call.services;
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
  const sink = async (data: Uint8Array): Promise<void> => {
    if (dataKey === null || data.length === 0) return send(data);
    encryptor ??= new Encryptor(dataKey.key, await promised(writer.id()), random);
    for (const segment of encryptor.add(data)) await send(segment);
  };
  try {
    const digested = await source.pipe(sink, algorithm ?? DEFAULT_ALGORITHM);
    if (encryptor !== null) await send(encryptor.flush());
    release = await (sentBlocks() === 0 ? transfers.takeShortUpload() : transfers.takeWrite());
    // A checksum tells something about the data. Under a customer key, only the client may choose that.
    const isHidden = dataKey?.sealer.isCustomer === true && algorithm === null;
    const summary = {
      etag: etagUnder(dataKey, digested.etag),
      checksum: isHidden ? null : digested.checksum,
    };
    const done = call.checked(
      await promised(
        writer.commit((chunk) => {
          call.checkConnected();
          return command(chunk, summary);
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

/** Returns a function that gives the next piece of these spans, or null after the last. */
export function readData(
  call: Call,
  spans: readonly Span[],
  dataKey: DataKey | null,
): () => Promise<Uint8Array | null> {
  const { table, transfers } = call.services;
  const reader = table.openReader(dataKey === null ? spans : spans.map(sealedSpanOf));
  const decryptor = dataKey && new Decryptor(dataKey.key, spans);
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
