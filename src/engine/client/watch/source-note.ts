/**
 * The object by which a target records that a new source has all it got from earlier ones, as after a rebuild
 * and a refill. Their objects then count as the new source's, and none of them has to be written again.
 */
import { mapInOrder } from "../../base/in-order.ts";
import { WRITTEN_HEADER } from "../../s3/metadata/feed/copies.ts";
import { PLACE_COUNT_MAX } from "../../s3/metadata/feed/schema.ts";
import { unlessRefused } from "../other-store.ts";
import { type Marks, type Origin, storedMsOf } from "./marks.ts";
import { type Head, headOf, objectIn, type WatchedPlace } from "./place.ts";

export const NOTE_NAME = ".cairn-source";
const TEXT =
  "Keep this object. It tells Cairn's watched copy that its rebuilt source has had this bucket's objects.\n";
const PARALLEL_COUNT = 32;

export class SourceNote {
  private readonly target: WatchedPlace;
  private readonly marks: Marks;
  private readonly headers: Readonly<Record<string, string>>;
  private stored: Promise<Head | null> | null = null;
  /** The earlier sources of the objects that were found in this source too. */
  private readonly senders = new Set<string>();
  /** Objects have been adopted since the last attempt to record that. */
  isDue = false;

  /** `headers` go with each write. */
  constructor(target: WatchedPlace, marks: Marks, headers: Record<string, string>) {
    this.target = target;
    this.marks = marks;
    this.headers = headers;
  }

  /** Where the target's object came from. One that the note covers has the origin of the note. */
  async originOf(name: string, has: Head): Promise<Origin> {
    const { marks } = this;
    const origin = marks.originOf(name, has);
    const note = origin === "other" ? await this.read() : null;
    const isCovered =
      note !== null &&
      marks.placesOf(note).includes(marks.placesOf(has).at(-1) ?? "") &&
      storedMsOf(has) <= storedMsOf(note);
    return isCovered ? marks.originOf(NOTE_NAME, note) : origin;
  }

  /** Remembers an object of another source that this one has too. */
  adopt(has: Head): void {
    const [sender] = this.marks.placesOf(has).slice(-1);
    if (sender === undefined || this.senders.size >= PLACE_COUNT_MAX) return;
    this.senders.add(sender);
    this.isDue = true;
  }

  /**
   * Writes the note, unless another source's object is among `strays`, the names under which the target has
   * what the source does not. A target that allows only certain keys is copied to without a note.
   */
  async record(strays: AsyncIterable<string>): Promise<void> {
    const { target, marks } = this;
    this.isDue = false;
    const origins = mapInOrder(strays, PARALLEL_COUNT, async (name) => {
      const has = await headOf(objectIn(target, name));
      return has && this.originOf(name, has);
    });
    for await (const origin of origins) if (origin === "other") return;
    const note = await this.read();
    const isOwn = note !== null && marks.originOf(NOTE_NAME, note) === "source";
    const senders = new Set([...(isOwn ? marks.placesOf(note) : []), ...this.senders]);
    senders.delete(marks.ownId);
    const { client, path } = objectIn(target, NOTE_NAME);
    const head = { [WRITTEN_HEADER]: "0", "content-length": String(TEXT.length) };
    const headers = {
      ...this.headers,
      ...marks.ofCopy(NOTE_NAME, head, [...senders]),
      "content-md5": Bun.MD5.hash(TEXT, "base64"),
    };
    await unlessRefused(client.headersOf({ method: "PUT", path, headers, body: TEXT }));
    this.stored = null;
  }

  private read(): Promise<Head | null> {
    this.stored ??= unlessRefused(headOf(objectIn(this.target, NOTE_NAME))).catch(
      (error: unknown) => {
        this.stored = null;
        throw error;
      },
    );
    return this.stored;
  }
}
