/** Searches bytes for marked data, as it is and as an encoding or an unkeyed hash would leave it. */
import { leafHash } from "../../src/engine/log/format/merkle.ts";

/** The base64 of the bytes at each of the three alignments, without the ends that depend on their neighbours. */
const inBase64 = (bytes: Buffer): string[] =>
  [0, 1, 2].map((skipped) =>
    bytes.subarray(skipped, bytes.length - ((bytes.length - skipped) % 3)).toString("base64"),
  );

/** The marks that occur in `content` in any form, each with that form. */
export function marksIn(content: Uint8Array, marks: readonly (string | Uint8Array)[]): string[] {
  const all = Buffer.from(content);
  return marks.flatMap((mark) => {
    const plain = Buffer.from(mark);
    const hashes = {
      md5: Bun.MD5.hash(plain),
      sha256: Bun.SHA256.hash(plain),
      leaf: leafHash(plain),
    };
    return Object.entries({ plain, ...hashes }).flatMap(([kind, raw]) => {
      const bytes = Buffer.from(raw.buffer, raw.byteOffset, raw.byteLength);
      const hex = bytes.toString("hex");
      const forms = [bytes, hex, hex.toUpperCase(), ...inBase64(bytes)];
      const name = typeof mark === "string" ? mark.slice(0, 40) : mark.toHex().slice(0, 16);
      return forms.some((form) => all.includes(form)) ? `${name} (${kind})` : [];
    });
  });
}
