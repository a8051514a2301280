/**
 * Codecs for stored rows, built from wire fields after one format byte, so that rows are decoded as
 * strictly as messages. A row that does not decode is STORE_CORRUPT.
 */
import { EngineError } from "../base/errors.ts";
import { type AnyField, type Infer, struct, WireReader, WireWriter } from "./codec.ts";

export type RecordCodec<T> = { encode(value: T): Uint8Array; decode(raw: Uint8Array): T };

export function record<Fields extends { readonly [name: string]: AnyField }>(
  what: string,
  fields: Fields,
  format = 1,
): RecordCodec<Infer<Fields>> {
  const codec = struct(fields);
  return {
    encode(value) {
      const to = new WireWriter();
      to.u8(format);
      codec.write(to, value);
      return to.done();
    },
    decode(raw) {
      try {
        const from = new WireReader(raw);
        const found = from.u8(what);
        if (found !== format)
          throw new EngineError(
            "STORE_CORRUPT",
            `${what}: format ${found}, this build reads ${format}`,
          );
        const value = codec.read(from, what);
        from.end(what);
        return value;
      } catch (cause) {
        if (cause instanceof EngineError && cause.code === "FRAME_CORRUPT")
          throw new EngineError("STORE_CORRUPT", cause.message, { cause });
        throw cause;
      }
    },
  };
}
