/**
 * What a restored target has removed since its restore and has yet to send, so that a refill does not bring it back.
 */
import { fromUtf8 } from "../../base/bytes.ts";
import type { RemovalPage } from "../../s3/metadata/feed/copies.ts";
import { unlessRefused } from "../other-store.ts";
import { rejectHtmlBody } from "../retry.ts";
import { Marks } from "./marks.ts";
import { FIRST_HISTORY, type WatchedPlace } from "./place.ts";

export class Removals {
  private readonly target: WatchedPlace;
  private readonly marksBack: Marks;
  /** The removed ETags of each name. The target's feed bounds their number. */
  private readonly etags = new Map<string, Set<string>>();
  private next = 0;

  constructor(source: WatchedPlace, target: WatchedPlace) {
    this.target = target;
    this.marksBack = new Marks(target, source);
  }

  /** The ETags that the target has deleted or replaced under this name. Each call reads on in the target's feed. */
  async of(name: string): Promise<string[]> {
    const { identity, history } = this.target;
    for (let hasMore = identity !== null && history !== FIRST_HISTORY; hasMore;)
      hasMore = await this.readPage();
    return [...(this.etags.get(name) ?? [])];
  }

  /** Returns whether another page follows. A node of 0.10.0 refuses the request. */
  private async readPage(): Promise<boolean> {
    const { client, bucket: path, prefix } = this.target;
    const query = { "cairn-removals": "", from: String(this.next), ...(prefix && { prefix }) };
    const body = await unlessRefused(client.bytes({ method: "GET", path, query }));
    if (body === null) return false;
    const page: RemovalPage = JSON.parse(fromUtf8(rejectHtmlBody(body)));
    for (const { key, etag, via } of page.removals) {
      const name = key.slice(prefix.length);
      if (!this.marksBack.isEcho(name, via))
        this.etags.getOrInsertComputed(name, () => new Set()).add(etag);
    }
    this.next = Math.max(this.next, page.next);
    return page.hasMore;
  }
}
