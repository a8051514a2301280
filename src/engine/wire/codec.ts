/**
 * Field codecs for wire messages: big-endian, length-prefixed, with exactly one encoding per value.
 * A decoder checks each length against its limit and the remaining input before it allocates, and
 * rejects anything unknown with FRAME_CORRUPT, its only error. Encoder input is trusted: a
 * malformed value fails an invariant.
 */
import {
  putBytes,
  readU32be,
  readU64be,
  sliceOrView,
  utf8,
  writeU32be,
  writeU64be,
} from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { invariant } from "../base/invariant.ts";

/** A byte order mark is text like any other: dropping it would give one value two encodings. */
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** A field of at least this many bytes is cheaper to send as a separate piece than to copy. */
export const ZERO_COPY_BYTES_MIN = 16_384;

/** The size of a writer's initial buffer, which most messages fit in. */
const SCRATCH_BYTES = 4_096;
/** Extra capacity when a writer grows, for the fields that follow a large one. */
const SLACK_BYTES = 256;
/**
 * The buffer that each writer starts with, reused so that it stays in the CPU cache. Null while a
 * writer has it.
 */
let scratch: Uint8Array | null = null;

function takeScratch(): Uint8Array {
  const taken = scratch ?? new Uint8Array(SCRATCH_BYTES);
  scratch = null;
  return taken;
}

/**
 * An output buffer that grows by doubling. With `lent`, long fields are not copied, and the output is
 * in several pieces.
 */
export class WireWriter {
  private parts: Uint8Array;
  private used = 0;
  private readonly lent: Uint8Array[] | null;
  constructor(lent: Uint8Array[] | null = null, parts = takeScratch()) {
    this.lent = lent;
    this.parts = parts;
  }
  private ensureCapacity(length: number): number {
    const at = this.used;
    this.used += length;
    if (this.used > this.parts.length) this.grow(at);
    return at;
  }
  private grow(keptBytes: number): void {
    const grown = new Uint8Array(Math.max(this.used + SLACK_BYTES, this.parts.length * 2));
    grown.set(sliceOrView(this.parts, 0, keptBytes));
    if (this.parts.length === SCRATCH_BYTES) scratch = this.parts;
    this.parts = grown;
  }
  u8(value: number): void {
    invariant((value & 0xff) === value, "a u8 is written with a value that fits");
    const at = this.ensureCapacity(1);
    this.parts[at] = value;
  }
  u32(value: number): void {
    invariant(value >>> 0 === value, "a u32 is written with a value that fits");
    const at = this.ensureCapacity(4);
    writeU32be(this.parts, at, value);
  }
  u53(value: number): void {
    invariant(Number.isSafeInteger(value) && value >= 0, "a u53 is written with a value that fits");
    const at = this.ensureCapacity(8);
    writeU64be(this.parts, at, value);
  }
  /** Reserves capacity for `length` more bytes at once, instead of growing step by step. */
  expect(length: number): void {
    this.used = this.ensureCapacity(length);
  }
  raw(bytes: Uint8Array): void {
    if (this.lent !== null && bytes.length >= ZERO_COPY_BYTES_MIN) {
      this.lent.push(this.done(), bytes);
      this.parts = takeScratch();
      this.used = 0;
      return;
    }
    const at = this.ensureCapacity(bytes.length);
    putBytes(this.parts, at, bytes);
  }
  /** Returns the encoded bytes. The writer must not be used afterwards. */
  done(): Uint8Array {
    if (this.parts.length > SCRATCH_BYTES) return this.parts.subarray(0, this.used);
    scratch = this.parts;
    return scratch.slice(0, this.used);
  }
}

export class WireReader {
  private readonly bytes: Uint8Array;
  private at: number;
  /** Wraps a `Buffer` in a plain Uint8Array, because a `Buffer`'s `slice` does not copy. */
  constructor(bytes: Uint8Array, at = 0) {
    this.at = at;
    this.bytes =
      bytes.constructor === Uint8Array
        ? bytes
        : new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  }
  /** The position of the next byte. */
  get offset(): number {
    return this.at;
  }
  /** Skips `length` bytes and returns their offset. */
  private skip(length: number, what: string): number {
    const at = this.at;
    const left = this.bytes.length - at;
    if (length > left)
      throw new EngineError("FRAME_CORRUPT", `${what}: ${length} bytes announced, ${left} left`);
    this.at = at + length;
    return at;
  }
  /** The next `length` bytes, read-only: a view if they are many, otherwise a copy. */
  take(length: number, what: string): Uint8Array {
    const at = this.skip(length, what);
    return sliceOrView(this.bytes, at, at + length);
  }
  /** A copy of the next `length` bytes. */
  copy(length: number, what: string): Uint8Array {
    const at = this.skip(length, what);
    return this.bytes.slice(at, at + length);
  }
  u8(what: string): number {
    return this.bytes[this.skip(1, what)] as number;
  }
  /** The next byte, which stays unread; undefined at the end. */
  peek(): number | undefined {
    return this.bytes[this.at];
  }
  /** A view of all that is left, which stays unread. */
  rest(): Uint8Array {
    return this.bytes.subarray(this.at);
  }
  u32(what: string): number {
    return readU32be(this.bytes, this.skip(4, what));
  }
  u53(what: string): number {
    const value = readU64be(this.bytes, this.skip(8, what));
    if (value === null) throw new EngineError("FRAME_CORRUPT", `${what}: a number above 2^53 - 1`);
    return value;
  }
  end(what: string): void {
    if (this.at !== this.bytes.length)
      throw new EngineError(
        "FRAME_CORRUPT",
        `${what}: ${this.bytes.length - this.at} bytes too many`,
      );
  }
}

export type Field<T> = {
  write(to: WireWriter, value: T): void;
  read(from: WireReader, what: string): T;
};
/** A field codec of any value type, as the entries of a field table are. */
export type AnyField = {
  write(to: WireWriter, value: never): void;
  read(from: WireReader, what: string): unknown;
};
export type Infer<Fields extends Record<string, AnyField>> = {
  readonly [Name in keyof Fields]: ReturnType<Fields[Name]["read"]>;
};

export const u8: Field<number> = {
  write: (to, value) => to.u8(value),
  read: (from, what) => from.u8(what),
};
export const u32: Field<number> = {
  write: (to, value) => to.u32(value),
  read: (from, what) => from.u32(what),
};
export const u53: Field<number> = {
  write: (to, value) => to.u53(value),
  read: (from, what) => from.u53(what),
};

export const flag: Field<boolean> = {
  write: (to, value) => to.u8(value ? 1 : 0),
  read: (from, what) => {
    const value = from.u8(what);
    if (value > 1)
      throw new EngineError("FRAME_CORRUPT", `${what}: flag is ${value}, expected 0 or 1`);
    return value === 1;
  },
};

/** A codec for exactly `length` bytes. Decoding returns a copy. */
export const fixed = (length: number): Field<Uint8Array> => ({
  write: (to, value) => {
    invariant(value.length === length, "a fixed field is given as many bytes as it has");
    to.raw(value);
  },
  read: (from, what) => from.copy(length, what),
});

/** A codec for up to `bytesMax` bytes. A long value is decoded as a view of the frame. */
export const bytes = (bytesMax: number): Field<Uint8Array> => ({
  write: (to, value) => {
    invariant(value.length <= bytesMax, "a bytes or text field is given no more than its cap");
    to.u32(value.length);
    to.raw(value);
  },
  read: (from, what) => {
    const length = from.u32(what);
    if (length > bytesMax)
      throw new EngineError("FRAME_CORRUPT", `${what}: ${length} bytes, at most ${bytesMax}`);
    return from.take(length, what);
  },
});

export const text = (bytesMax: number): Field<string> => {
  const field = bytes(bytesMax);
  return {
    write: (to, value) => field.write(to, utf8(value)),
    read: (from, what) => {
      const raw = field.read(from, what);
      try {
        return decoder.decode(raw);
      } catch (cause) {
        throw new EngineError("FRAME_CORRUPT", `${what}: not UTF-8`, { cause });
      }
    },
  };
};

/** A codec for concatenated 32-byte hashes. A long list is decoded as a view of the frame. */
export const hashes = (countMax: number): Field<Uint8Array> => {
  const field = bytes(countMax * 32);
  return {
    write: (to, value) => {
      invariant(value.length % 32 === 0, "a list of hashes is given whole hashes");
      field.write(to, value);
    },
    read: (from, what) => {
      const raw = field.read(from, what);
      if (raw.length % 32 !== 0)
        throw new EngineError(
          "FRAME_CORRUPT",
          `${what}: ${raw.length} bytes are not a list of hashes`,
        );
      return raw;
    },
  };
};

export const list = <T>(item: Field<T>, countMax: number): Field<readonly T[]> => ({
  write: (to, value) => {
    invariant(value.length <= countMax, "a list is given no more items than its cap");
    to.u32(value.length);
    for (const each of value) item.write(to, each);
  },
  read: (from, what) => {
    const count = from.u32(what);
    if (count > countMax)
      throw new EngineError("FRAME_CORRUPT", `${what}: ${count} items, at most ${countMax}`);
    const items: T[] = [];
    for (let i = 0; i < count; i++) items.push(item.read(from, what));
    return items;
  },
});

export const nullable = <T>(item: Field<T>): Field<T | null> => ({
  write: (to, value) => {
    flag.write(to, value !== null);
    if (value !== null) item.write(to, value);
  },
  read: (from, what) => (flag.read(from, what) ? item.read(from, what) : null),
});

/**
 * A field that a later release added at the end of a message or row; never inside a list. Null takes
 * no bytes, so such a value is encoded as before. Any other value follows `tag`.
 */
export const addedField = <T>(tag: number, item: Field<T>): Field<T | null> => ({
  write: (to, value) => {
    if (value === null) return;
    to.u8(tag);
    item.write(to, value);
  },
  read: (from, what) => {
    if (from.peek() !== tag) return null;
    from.u8(what);
    return item.read(from, what);
  },
});

/** An added field that is absent while it is false. */
export function addedFlag(tag: number): Field<boolean> {
  const field = addedField(tag, flag);
  return {
    write: (to, value) => field.write(to, value ? true : null),
    read: (from, what) => field.read(from, what) === true,
  };
}

/** An added field that is absent while it is empty. */
export function addedList<T>(tag: number, items: Field<readonly T[]>): Field<readonly T[]> {
  const field = addedField(tag, items);
  return {
    write: (to, value) => field.write(to, value.length === 0 ? null : value),
    read: (from, what) => field.read(from, what) ?? [],
  };
}

/** A codec for an object of named fields. `readInto` decodes them into an existing object. */
type Struct<T> = Field<T> & {
  readInto<Given extends object>(value: Given, from: WireReader, what: string): Given & T;
};

export const struct = <Fields extends Record<string, AnyField>>(
  fields: Fields,
): Struct<Infer<Fields>> => {
  const named = Object.entries(fields as Record<string, Field<unknown>>).map(([name, field]) => ({
    name,
    field,
  }));
  const readInto = <Given extends object>(
    given: Given,
    from: WireReader,
    what: string,
  ): Given & Infer<Fields> => {
    const value = given as Record<string, unknown>;
    try {
      for (const { name, field } of named) value[name] = field.read(from, name);
    } catch (cause) {
      throw within(what, cause);
    }
    return value as Given & Infer<Fields>;
  };
  return {
    write: (to, value) => {
      for (const { name, field } of named)
        field.write(to, (value as Record<string, unknown>)[name]);
    },
    read: (from, what) => readInto({}, from, what),
    readInto,
  };
};

/** Prefixes a field's error with its path, which is built only on failure. */
const within = (what: string, cause: unknown): unknown =>
  cause instanceof EngineError
    ? new EngineError(cause.code, `${what}.${cause.message}`, { cause: cause.cause })
    : cause;

/** Builds the codec for a fixed set of messages, from each message's wire tag and fields. */
export function messages<
  Table extends Record<string, readonly [tag: number, fields: Record<string, AnyField>]>,
>(table: Table) {
  type Message = {
    [Kind in keyof Table & string]: { readonly kind: Kind } & Infer<Table[Kind][1]>;
  }[keyof Table & string];
  const byTag = new Map<number, { kind: string; codec: Struct<unknown> }>();
  const byKind = new Map<string, { tag: number; codec: Field<unknown> }>();
  for (const kind in table) {
    const [tag, fields] = table[kind] as Table[typeof kind];
    const codec = struct(fields) as Struct<unknown>;
    invariant(!byTag.has(tag), `the tag ${tag} is one message's`);
    byTag.set(tag, { kind, codec });
    byKind.set(kind, { tag, codec });
  }
  const write = (message: Message, to: WireWriter): WireWriter => {
    const { tag, codec } = byKind.get(message.kind) as { tag: number; codec: Field<unknown> };
    to.u8(tag);
    codec.write(to, message);
    return to;
  };
  return {
    encode(message: Message): Uint8Array {
      return write(message, new WireWriter()).done();
    },
    /**
     * Encodes into pieces, after the request ID if one is given. Long fields are borrowed, not
     * copied, and must not be modified until the pieces have been used. The first piece is
     * made in `reused`, a large buffer of the caller's, if it fits there.
     */
    encodePieces(message: Message, requestId?: number, reused?: Uint8Array): Uint8Array[] {
      const pieces: Uint8Array[] = [];
      const to = new WireWriter(pieces, reused);
      if (requestId !== undefined) to.u53(requestId);
      pieces.push(write(message, to).done());
      return pieces;
    },
    /** The message that begins at `at`. Throws FRAME_CORRUPT; large byte fields are views of `raw`. */
    decode(raw: Uint8Array, at = 0): Message {
      const from = new WireReader(raw, at);
      const tag = from.u8("message");
      const found = byTag.get(tag);
      if (found === undefined)
        throw new EngineError("FRAME_CORRUPT", `message tag ${tag} is unknown`);
      const message = found.codec.readInto({ kind: found.kind }, from, found.kind);
      from.end(found.kind);
      return message as Message;
    },
    /** Whether the message at `at` has a tag that this table lacks, as one of a later release may. */
    isUnknown: (raw: Uint8Array, at = 0): boolean =>
      at < raw.length && !byTag.has(raw[at] as number),
    /** Whether the bytes begin with the tag of this kind. */
    isKind: (raw: Uint8Array, kind: keyof Table & string): boolean =>
      raw[0] === byKind.get(kind)?.tag,
    kinds: [...byKind.keys()] as (keyof Table & string)[],
  };
}

/** The message union of a table made by `messages`. */
export type MessageOf<T extends { decode(raw: Uint8Array): unknown }> = ReturnType<T["decode"]>;
