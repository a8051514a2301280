/**
 * The digests by which a copy is checked. An ETag is the MD5 of an object that was sent whole, and
 * otherwise the MD5 of its parts' MD5s with their count. Every MD5 here is in hex.
 */
import { EngineError } from "../../base/errors.ts";
import { UNSIGNED_PAYLOAD } from "../../s3/protocol/sigv4.ts";
import type { S3Client, S3ClientRequest } from "../s3.ts";

export const ENCRYPTION = "x-amz-server-side-encryption";
/** Makes the answer to a read name the object's checksum. */
export const WITH_CHECKSUM = { "x-amz-checksum-mode": "ENABLED" };

/** The data of a copy is not that of its source. */
export class DamageError extends EngineError {
  constructor(path: string, why: string) {
    super("FAILED", `${JSON.stringify(path)}: the data is damaged: ${why}`);
  }
}

export const partCountOf = (etag: string): number => Number(/-(\d+)"?$/.exec(etag)?.[1] ?? 0);

/** The MD5 that an ETag appears to be, or null if it has another form. */
export const md5In = (etag: string | undefined): string | null =>
  /^"?([\da-f]{32})"?$/i.exec(etag ?? "")?.[1]?.toLowerCase() ?? null;

export const multipartEtagOf = (md5s: readonly string[]): string =>
  `"${Bun.MD5.hash(Uint8Array.fromHex(md5s.join("")), "hex")}-${md5s.length}"`;

/** Whether data whose parts have these MD5s has this ETag. */
export function matchesEtag(md5s: readonly (string | null)[], etag: string): boolean {
  if (!md5s.every((md5) => md5 !== null)) return false;
  if (partCountOf(etag) === 0) return md5s.length === 1 && md5s[0] === md5In(etag);
  return multipartEtagOf(md5s) === `"${etag.replaceAll('"', "").toLowerCase()}"`;
}

export async function md5Of(pieces: AsyncIterable<Uint8Array>): Promise<string> {
  const md5 = new Bun.CryptoHasher("md5");
  for await (const piece of pieces) md5.update(piece);
  return md5.digest("hex");
}

/** Computes the MD5 of each part of a stream. The last part takes all that is left. */
export class PartHasher {
  private readonly sizes: readonly number[];
  private readonly md5s: string[] = [];
  private hasher = new Bun.CryptoHasher("md5");
  private hashedBytes = 0;

  constructor(sizes: readonly number[]) {
    this.sizes = sizes.slice(0, -1);
  }

  update(piece: Uint8Array): void {
    const leftBytes = (this.sizes[this.md5s.length] ?? Infinity) - this.hashedBytes;
    this.hasher.update(piece.subarray(0, leftBytes));
    this.hashedBytes += piece.length;
    if (piece.length < leftBytes) return;
    this.md5s.push(this.hasher.digest("hex"));
    [this.hasher, this.hashedBytes] = [new Bun.CryptoHasher("md5"), 0];
    this.update(piece.subarray(leftBytes));
  }

  finish(): string[] {
    return [...this.md5s, this.hasher.digest("hex")];
  }
}

/** Uploads an object or a part, which the store refuses unless it has this MD5. Returns its ETag. */
export async function putWithMd5(
  client: S3Client,
  request: Omit<S3ClientRequest, "method">,
  md5: string,
): Promise<string> {
  const headers = { ...request.headers, "content-md5": Uint8Array.fromHex(md5).toBase64() };
  // The store computes the MD5 anyway, so signing that spares both ends a SHA-256 of the data.
  const put = { ...request, method: "PUT", headers, payloadHash: UNSIGNED_PAYLOAD };
  const { etag = "", [ENCRYPTION]: encryption } = await client.headersOf(put);
  // Some stores ignore the header.
  if (encryption === undefined && (md5In(etag) ?? md5) !== md5)
    throw new DamageError(request.path, `the target has stored the ETag ${etag}, not "${md5}"`);
  return etag;
}
