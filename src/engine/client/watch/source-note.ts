/**
 * The object by which a target remembers its source, if it had that source's objects before the watched
 * copy began. Those have no marks, so the copy from a rebuilt source would pass for the very first.
 */
import { WRITTEN_HEADER } from "../../s3/feed/copies.ts";
import { unlessRefused } from "../other-store.ts";
import type { Marks, Origin } from "./marks.ts";
import { headOf, objectIn, type WatchedPlace } from "./place.ts";

export const NOTE_NAME = ".cairn-source";
const TEXT =
  "Keep this object. It stops Cairn's watched copy from emptying this bucket after its source is rebuilt.\n";

export class SourceNote {
  private readonly target: WatchedPlace;
  private readonly marks: Marks;
  private readonly headers: Readonly<Record<string, string>>;
  private leaving: Promise<void> | null = null;

  /** `headers` go with each write. */
  constructor(target: WatchedPlace, marks: Marks, headers: Record<string, string>) {
    this.target = target;
    this.marks = marks;
    this.headers = headers;
  }

  /** The source that the note names, or "none" if the target has no note. */
  async origin(): Promise<Origin> {
    const has = await unlessRefused(headOf(objectIn(this.target, NOTE_NAME)));
    return has === null ? "none" : this.marks.originOf(NOTE_NAME, has);
  }

  /** Makes sure that the target has a note. One of another source stays. */
  leave(): Promise<void> {
    this.leaving ??= this.origin()
      .then((origin) => (origin === "none" ? this.write() : undefined))
      .catch((error: unknown) => {
        this.leaving = null;
        throw error;
      });
    return this.leaving;
  }

  /** A target that allows only certain keys is copied to without a note. */
  async write(): Promise<void> {
    const { client, path } = objectIn(this.target, NOTE_NAME);
    const head = { [WRITTEN_HEADER]: "0", "content-length": String(TEXT.length) };
    const headers = {
      ...this.headers,
      ...this.marks.ofCopy(NOTE_NAME, head, []),
      "content-md5": Bun.MD5.hash(TEXT, "base64"),
    };
    await unlessRefused(client.headersOf({ method: "PUT", path, headers, body: TEXT }));
  }
}
