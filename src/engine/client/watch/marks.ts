/**
 * The marks by which a watched copy knows where an object of its target came from (docs/design/watch.md).
 */
import { META_PREFIX, METADATA_BYTES_MAX } from "../../s3/api/objects/attributes.ts";
import {
  type CopyMark,
  MARK_HEADER,
  MARK_METADATA,
  markText,
  parseMark,
  WRITTEN_HEADER,
} from "../../s3/metadata/feed/copies.ts";
import { FIRST_HISTORY, type Head, type WatchedPlace } from "./place.ts";

/** A seal stands among a mark's places, and begins with this. */
const SEAL_START = "000000";

/**
 * `source` is this source as it is now, and `earlier` the same before a restore. `other` is any other
 * source, and `none` a user or another program.
 */
export type Origin = "source" | "earlier" | "other" | "none";

const shortHash = (text: string, length: number): string =>
  Bun.SHA256.hash(text, "hex").slice(0, length);

/** The name by which a mark knows a watched prefix of a bucket. */
export const placeId = ({ identity, prefix }: Pick<WatchedPlace, "identity" | "prefix">): string =>
  shortHash(`${identity}/${prefix}`, 12);

const isSeal = (entry: string): boolean => entry.startsWith(SEAL_START);

/** The places that an object of a Cairn has come through. */
export const viaOf = (head: Head): readonly string[] => parseMark(head[MARK_HEADER])?.via ?? [];

/** When an object reached its store, by that store's clock and in whole seconds. */
export const storedMsOf = (head: Head): number => Date.parse(head["last-modified"] ?? "");

export class Marks {
  readonly ownId: string;
  private readonly source: WatchedPlace;
  private readonly target: WatchedPlace;

  constructor(source: WatchedPlace, target: WatchedPlace) {
    this.source = source;
    this.target = target;
    this.ownId = placeId(source);
  }

  /** Whether something that came through these places would return to one of them under this name. */
  isEcho(name: string, via: readonly string[]): boolean {
    const { identity, prefix } = this.target;
    if (identity === null || via.length === 0) return false;
    const key = prefix + name;
    const folders = Array.from(key.matchAll(/\//g), ({ index }) => key.slice(0, index + 1));
    return ["", ...folders].some((prefix) => via.includes(placeId({ identity, prefix })));
  }

  /** The header of a change that came through `via` and writes no data. */
  ofChange(via: readonly string[]): Record<string, string> {
    return { [MARK_HEADER]: markText({ writtenMs: 0, via: [...via, this.ownId] }) };
  }

  /** The header of a copy of the source's object `head`. It is empty if the metadata leaves no room. */
  ofCopy(name: string, head: Head, via: readonly string[]): Record<string, string> {
    const places = via.filter((each) => !isSeal(each));
    const text = markText({
      writtenMs: Number(head[WRITTEN_HEADER]),
      via: [...places, ...this.sealOf(name, head), this.ownId],
    });
    if (this.target.identity !== null) return { [MARK_HEADER]: text };
    const metadata = Object.entries({ ...head, [MARK_METADATA]: text }).filter(([header]) =>
      header.startsWith(META_PREFIX),
    );
    return metadata.flat().join("").length > METADATA_BYTES_MAX ? {} : { [MARK_METADATA]: text };
  }

  /** Whether a copy of an object with this metadata gets no mark. */
  lacksRoom(name: string, has: Head): boolean {
    if (this.target.identity !== null || MARK_METADATA in has) return false;
    const head = { ...has, [WRITTEN_HEADER]: String(this.writtenMsOf(has)) };
    return !(MARK_METADATA in this.ofCopy(name, head, []));
  }

  /** The places that the target's object has come through. */
  placesOf(has: Head): readonly string[] {
    return this.markOf(has)?.via ?? [];
  }

  /** Where the target's object came from. */
  originOf(name: string, has: Head): Origin {
    const via = this.markOf(has)?.via;
    if (via === undefined) return "none";
    if (!via.includes(this.ownId)) return "other";
    const seal = via.slice(0, via.lastIndexOf(this.ownId)).slice(-1).filter(isSeal);
    return seal[0] === this.sealOf(name, has)[0] ? "source" : "earlier";
  }

  /** When the target's object was first written, by the clock of the site where that happened. */
  writtenMsOf(has: Head): number {
    const writtenMs = has[WRITTEN_HEADER] ?? this.markOf(has)?.writtenMs;
    return writtenMs === undefined ? storedMsOf(has) : Number(writtenMs);
  }

  private markOf(has: Head): CopyMark | null {
    return parseMark(has[this.target.identity === null ? MARK_METADATA : MARK_HEADER]);
  }

  /**
   * The entry that ties a mark to the source's history, if one is needed. Programs pass metadata on when
   * they rename or edit an object, so in another store it also covers the name and the size.
   */
  private sealOf(name: string, head: Head): string[] {
    const history = this.source.history ?? FIRST_HISTORY;
    const isCairn = this.target.identity !== null;
    if (isCairn && history === FIRST_HISTORY) return [];
    const sealed = isCairn ? [history] : [history, name, head["content-length"]];
    return [SEAL_START + shortHash(JSON.stringify(sealed), 6)];
  }
}
