/**
 * A copy's watermark in its target, which says what that has received even after a restore of the source.
 */
import { WATERMARK_HEADER } from "../../s3/metadata/feed/copies.ts";
import { versionOf } from "../../s3/metadata/schema.ts";
import { unlessRefused } from "../other-store.ts";
import { placeId } from "./marks.ts";
import type { Tie } from "./tie.ts";

export class Watermark {
  private readonly tie: Tie;
  private readonly headers: Readonly<Record<string, string>>;
  /** The watermark that the target is known to have, and the one that it is to get. */
  private stored: number | null = null;
  due: number | null = null;

  /** `headers` go with each write. */
  constructor(tie: Tie, headers: Readonly<Record<string, string>>) {
    this.tie = tie;
    this.headers = headers;
  }

  /** Whether the target has received the source's version or change with this stamp. */
  async covers(stamp: number): Promise<boolean> {
    this.stored ??= await this.exchange({});
    return stamp < this.stored;
  }

  /** Whether a change has come back with a restore of the source, although it was sent after the backup. */
  async isReplay(stamp: number): Promise<boolean> {
    return versionOf(stamp) < Number(this.tie.source.history) && (await this.covers(stamp));
  }

  /** Whether the comparison that a subscription began with has ended. A position begins with that one's stamp. */
  async hasPassedStart(position: string | null): Promise<boolean> {
    return position !== null && (await this.covers(Number.parseInt(position, 10)));
  }

  async save(): Promise<void> {
    const { due } = this;
    if (due === null || due === this.stored) return;
    await this.exchange({ stamp: String(due) });
    this.stored = due;
  }

  /** Returns the stored watermark. Another store has none, and neither has a node of 0.10.0, which refuses the request. */
  private async exchange(more: Readonly<Record<string, string>>): Promise<number> {
    const { source, target, terms } = this.tie;
    if (target.identity === null) return 0;
    const { client, bucket: path, prefix } = target;
    // Other options may have left objects out, so they have a watermark of their own.
    const copy = `${placeId(source)}-${terms}`;
    const query = { "cairn-watermark": "", copy, ...(prefix !== "" && { prefix }), ...more };
    const request = { method: "POST", path, query, headers: this.headers };
    const head = await unlessRefused(client.headersOf(request));
    return Number(head?.[WATERMARK_HEADER] ?? 0);
  }
}
