/**
 * One side of a copy: a directory or a prefix of a bucket. The copier knows both only by this interface.
 */
import { compareBytes, utf8 } from "../../base/bytes.ts";
import type { EngineError } from "../../base/errors.ts";
import type { NameFilter } from "./filter.ts";

/** A file or an object. */
export type Entry = {
  /** The path below the side's root. A final slash marks an empty object that stands for a folder. */
  readonly name: string;
  readonly size: number;
  /** A text that changes whenever the content does, such as an ETag. */
  readonly stamp: string;
  /** When an object was last written, by its store's clock. */
  readonly modifiedMs?: number;
};

/** A name that a listing cannot vouch for, nor for any name below it. */
export type Gap = {
  readonly name: string;
  /** Why it is left out on purpose, or the error that prevents reading it. */
  readonly why: string | EngineError;
};

export type Content = {
  /** The size in bytes, or null for a pipe. */
  readonly size: number | null;
  readonly stamp: string;
  readonly pieces: AsyncIterable<Uint8Array> | Iterable<Uint8Array>;
  /** Reads the bytes `[from, to)`, as often as asked. Only a file can. */
  readonly range?: (from: number, to: number) => AsyncIterable<Uint8Array>;
  /** Takes the ETag that a store has given to exactly this content. */
  readonly noteEtag?: ((etag: string) => void) | undefined;
  close(): void;
};

export type Written = { readonly size: number; readonly etag?: string };
export type Removal = { readonly name: string; readonly error: EngineError | null };
export type PartSizes = () => Promise<readonly number[] | null>;

export type Side = {
  /** The name as a user would write it. */
  placeOf(name: string): string;
  /** Yields what the filter accepts, in the order of `compareNames`. Throws if it cannot go on. */
  list(filter: NameFilter): AsyncIterable<Entry | Gap>;
  /** Returns the entry, or null if it does not exist. */
  find(name: string): Promise<Entry | null>;
  open(name: string): Promise<Content>;
  /** Stores the content. The name shows nothing of it until all is there. */
  write(name: string, content: Content, onBytes: (count: number) => void): Promise<Written>;
  /** Copies an object with all its attributes, or returns null if the source is no bucket. */
  copyFrom?(
    source: Side,
    from: string,
    to: string,
    onBytes: (count: number) => void,
  ): Promise<Written & Pick<Entry, "stamp">> | null;
  /** Whether an object's copy lacks its headers or its encryption. A source that is no bucket has neither. */
  lacksAttributes?(source: Side, name: string): Promise<boolean>;
  /** Deletes each entry, unless its stamp has changed. */
  remove(entries: readonly Pick<Entry, "name" | "stamp">[]): Promise<Removal[]>;
  /**
   * The entry's ETag. A side that must compute it divides the data as `partSizes` says, unless it
   * remembers that the entry has the `likely` one.
   */
  etagOf(entry: Entry, partSizes: PartSizes, likely: string): Promise<string>;
  /** The sizes of the parts in which the entry was uploaded, or null if it was sent whole. */
  partSizesOf(entry: Entry): ReturnType<PartSizes>;
};

export const isGap = (found: Entry | Gap): found is Gap => "why" in found;

export const isMarker = (name: string): boolean => name === "" || name.endsWith("/");

/** Orders names by their UTF-8 bytes, as S3 lists keys. */
export const compareNames = (a: string, b: string): number =>
  /[\ud800-\udfff]/.test(a + b) ? compareBytes(utf8(a), utf8(b)) : Number(a > b) - Number(a < b);
