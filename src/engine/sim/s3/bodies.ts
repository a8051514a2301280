/**
 * The bodies that the simulated clients have sent. Each has a short name for its ETag, which is `w` and
 * a number, and an object of several parts has theirs, joined by `+`.
 */
import { joinBytes } from "../../base/bytes.ts";
import { nextBytes, prng } from "../../base/prng.ts";

const NAME_LENGTH_MAX = 64;

export type KnownBody = {
  readonly name: string;
  readonly etag: string;
  readonly data: Uint8Array;
  /** Whether every client that sent these bytes hung up. */
  readonly isCut: boolean;
  /** The size of the first part, if the body has several. */
  readonly firstPartBytes?: number;
};

const md5Of = (data: Uint8Array): string => Bun.MD5.hash(data, "hex");

export class KnownBodies {
  private readonly byEtag = new Map<string, KnownBody>();
  private count = 0;

  get(etag: string): KnownBody | undefined {
    return this.byEtag.get(etag);
  }

  /** The name of an ETag, or the ETag itself if no simulated client wrote it. */
  nameOf(etag: string): string {
    return this.get(etag)?.name ?? etag;
  }

  make(size: number, isCut: boolean): KnownBody {
    const data = nextBytes(prng(this.count++), size);
    const etag = md5Of(data);
    // Tiny bodies repeat.
    const body = {
      name: `w${this.count}`,
      etag,
      data,
      isCut: isCut && (this.get(etag)?.isCut ?? true),
    };
    this.byEtag.set(etag, body);
    return body;
  }

  /** Returns the ETag of an object of these parts. */
  join(etags: readonly string[]): string {
    const etag = `${md5Of(Uint8Array.fromHex(etags.join("")))}-${etags.length}`;
    const parts = etags.flatMap((each) => this.get(each) ?? []);
    if (parts.length < etags.length) return etag;
    const name = parts
      .map((part) => part.name)
      .join("+")
      .slice(0, NAME_LENGTH_MAX);
    const data = joinBytes(parts.map((part) => part.data));
    const whole = { name, data, isCut: false };
    this.byEtag.set(etag, { ...whole, etag, firstPartBytes: parts[0]?.data.length ?? 0 });
    // A copy that is written anew has the ETag of one part.
    this.byEtag.getOrInsert(md5Of(data), { ...whole, etag: md5Of(data) });
    return etag;
  }
}
