/** What takes another way for short bytes than for long ones, beside the runtime's own, on both sides of each limit. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { joinBytes, plainSliceOrView, utf8 } from "../../src/engine/base/bytes.ts";
import { WireWriter } from "../../src/engine/wire/codec.ts";

const bytes = fc
  .tuple(fc.constantFrom(0, 1, 40, 41, 1_000, 1_001, 4_095, 4_096, 4_097, 16_384), fc.nat(250))
  .map(([length, first]) => new Uint8Array(length).map((_, at) => (first + at) % 251));

test("text is UTF-8, be it ASCII or not", async () => {
  const text = fc.tuple(
    fc.string({ maxLength: 50, size: "max" }),
    fc.constantFrom("", "\x7f", "\x80", "é", "€", "\ud800"),
  );
  await fc.assert(
    fc.property(
      text,
      (parts) =>
        void expect(utf8(parts.join(""))).toEqual(new TextEncoder().encode(parts.join(""))),
    ),
  );
});

test("a piece of a Buffer is a plain array of its bytes", async () => {
  await fc.assert(
    fc.property(bytes, fc.nat(2), (wanted, from) => {
      const buffer = Buffer.concat([Buffer.alloc(3 + from), wanted]).subarray(3);
      const piece = plainSliceOrView(buffer, from, buffer.length);
      expect([piece.constructor, piece]).toEqual([Uint8Array, wanted]);
    }),
  );
});

test("concurrent and later writers do not overwrite each other's bytes", async () => {
  await fc.assert(
    fc.property(fc.array(bytes), (parts) => {
      const lent: Uint8Array[] = [];
      const [copying, lending] = [new WireWriter(), new WireWriter(lent)];
      const singles = parts.map((part) => {
        const single = new WireWriter();
        for (const to of [copying, lending, single]) to.raw(part);
        return single.done();
      });
      const written = [[copying.done()], [...lent, lending.done()], singles];
      for (const pieces of written)
        expect(Buffer.concat(parts).equals(joinBytes(pieces))).toBe(true);
    }),
  );
});
