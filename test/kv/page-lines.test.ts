/** The lines of a page of `/kv/` are those of `kvLine`, whichever way a row is written. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { fromUtf8, utf8 } from "../../src/engine/base/bytes.ts";
import { kvLine } from "../../src/engine/kv/api/line.ts";
import { encodeKvLines } from "../../src/engine/kv/api/page-lines.ts";

const bytes = fc.oneof(
  { weight: 12, arbitrary: fc.string().map(utf8) },
  { weight: 3, arbitrary: fc.nat(300_000).map((length) => new Uint8Array(length).fill(0x22)) },
  fc.string({ unit: "binary-ascii" }).map(utf8),
  fc.uint8Array(),
);
const row = fc.record({ key: bytes, value: bytes, version: fc.maxSafeNat() });

test("plain, escaped, long and binary rows in any order", async () => {
  await fc.assert(
    fc.property(fc.array(row), (rows) => {
      const lines = encodeKvLines(rows);
      encodeKvLines([{ key: utf8("another page"), value: utf8(""), version: 1 }]);
      expect(fromUtf8(lines) === rows.map(kvLine).join("")).toBe(true);
    }),
  );
});
